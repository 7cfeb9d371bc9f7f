"""`delete create --dry-run` counts exactly the lines that the request removes."""

import subprocess
import time

import pytest
from e2e.harness import NS_PER_S, Api, Server

from launcher.member import PROGRAM

FROM_S = int(time.time()) - 600


@pytest.fixture(scope="module")
def server():
    with Server({"auth_enabled": "true"}) as server:
        server.start()
        yield server


@pytest.mark.parametrize(
    ("tenant", "query", "wanted"),
    [
        ("all", "{}", 12),
        ("text", '{app="a"} |= "b" # why', 4),
        ("field", '{pod!="x"} | json | n="1"', 4),
    ],
)
def test_dry_run_counts_what_is_then_deleted(server, tenant, query, wanted):
    edges = FROM_S * NS_PER_S, (FROM_S + 60) * NS_PER_S
    times = [edge + offset for edge in edges for offset in (-1, 0, 1)]
    pairs = [(ns, line) for ns in times for line in ("a", "b", '{"n":1}')]
    command = [PROGRAM, "delete", "create", query, "--org-id", tenant]
    command += ["--addr", server.url, f"--from={FROM_S}", f"--to={FROM_S + 60}"]
    with Api(server.port, tenant) as api:
        assert api.push([({"app": "a"}, pairs)]).status == 204

        def left():
            return len(api.lines('{app="a"}', start_ns=times[0], end_ns=times[-1] + 1))

        dry = subprocess.run([*command, "--dry-run"], capture_output=True, text=True)
        before = left()
        subprocess.run(command, check=True, capture_output=True)

        assert (dry.stdout, dry.stderr) == (f"Would delete {wanted} lines.\n", "")
        assert (before, left()) == (len(pairs), len(pairs) - wanted)


@pytest.mark.parametrize(
    "arguments",
    [
        ['rate({app="a"}[1m])'],
        ['{app="a"}', f"--to={FROM_S + 86_400}"],
        ['{app="a"}', "--org-id=a|b"],
    ],
)
def test_dry_run_refuses_what_a_request_may_not_do(server, arguments):
    command = [PROGRAM, "delete", "create", "--addr", server.url, "--org-id=a"]
    command += [f"--from={FROM_S}", *arguments]

    dry, real = (
        subprocess.run([*command, *more], capture_output=True, check=False)
        for more in (["--dry-run"], [])
    )

    assert (dry.stdout, dry.returncode > 0, real.returncode > 0) == (b"", True, True)
