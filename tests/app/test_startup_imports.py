"""What a process imports: no more than it uses."""

import json
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

IMPORTED = "sorted(sys.modules)"


def found_after(*statements, what=IMPORTED):
    """Return the value of `what` in a fresh process after these."""
    program = "\n".join((*statements, f"import sys, json; print(json.dumps({what}))"))
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, check=True
    )
    return json.loads(done.stdout)


def imported_by(*statements):
    """Return the modules that a fresh process has after these."""
    return set(found_after(*statements))


def test_command_line_starts_without_what_the_server_needs():
    found = imported_by("import loki_py.cli.main")

    assert not found & {"numpy", "polars", "pyarrow", "pydantic", "rich", "uvicorn"}


def test_plain_server_starts_without_what_others_need():
    """Clusters need gRPC, buckets boto3, caches pymemcache, signed tokens PyJWT."""
    found = imported_by(
        "import loki_py.app.serve",
        "import loki_py.cli.settings",
    )

    assert not found & {
        "aetcd", "boto3", "fastapi", "grpc", "jwt", "opentelemetry.proto", "pymemcache",
    }  # fmt: skip


@pytest.mark.parametrize(
    ("name", "without"),
    [
        ("serve", {"http", "loki_py.client", "loki_py.cli.options", "pydantic"}),
        ("delete", {"loki_py.cli.client_commands", "yaml", "numpy"}),
        ("rules", {"loki_py.cli.client_commands", "pydantic", "numpy"}),
        (
            "query",
            {"loki_py.cli.admin.delete_commands", "loki_py.config.schema", "numpy"},
        ),
    ],
)
def test_a_command_starts_without_the_others(name, without):
    statement = f"from loki_py.cli.main import command_line; command_line({name!r})"

    assert not imported_by(statement) & without


def test_settings_are_checked_without_the_server():
    found = imported_by(
        "from loki_py.cli.main import command_line",
        "command_line()(['serve', '--verify-config'], standalone_mode=False)",
    )

    assert not found & {"fastapi", "uvicorn"}
