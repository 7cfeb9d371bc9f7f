"""No kill during a deletion brings deleted lines back or loses other lines."""

import http.client
import threading
import time

from fakes.waiting import until
from harness import Api, Server

NS_PER_S = 1_000_000_000
SETTINGS = {
    "compactor.compaction_interval": "0s",
    "compactor.delete_request_cancel_period": "0s",
    "compactor.retention_delete_delay": "0s",
}
DELETE = {"query": '{app="a"} |= "secret"', "start": "1000000000"}


def compact(port):
    """Run a full compaction; the server may be killed meanwhile."""
    with Api(port) as api:
        try:
            api.request("POST", "/compactor/run", params={"closed": "true"})
        except OSError, http.client.HTTPException:
            return


def test_deleted_lines_stay_deleted_when_the_server_is_killed_mid_deletion():
    """The server is killed three times.

    The kills come after the delete request, after compaction writes its first new pack,
    and after compaction removes the first old pack.
    """
    start_ns = time.time_ns() - 60 * NS_PER_S
    with Server(SETTINGS) as server:

        def packs():
            return set(server.data.glob("chunks/*/packs/*/*.parquet"))

        def lines():
            with Api(server.port) as api:
                end_ns = time.time_ns() + NS_PER_S
                found = api.lines('{app="a"}', start_ns=start_ns, end_ns=end_ns)
                return [line for _, line in found]

        server.start()
        for part in range(3):
            kinds = ("plain", "secret")
            texts = [f"{kind} {part} {n:03}" for n in range(200) for kind in kinds]
            pairs = [(start_ns + part * 1000 + i, text) for i, text in enumerate(texts)]
            with Api(server.port) as api:
                assert api.push([({"app": "a"}, pairs)]).status == 204
                api.flush()
        remaining = [f"plain {part} {n:03}" for part in range(3) for n in range(200)]
        with Api(server.port) as api:
            response = api.request("POST", "/loki/api/v1/delete", params=DELETE)
            assert response.status == 204
        server.kill()
        server.start()
        assert lines() == remaining

        before = packs()
        for kill_condition in (lambda: packs() - before, lambda: before - packs()):
            running = threading.Thread(target=compact, args=(server.port,))
            running.start()
            until(kill_condition, seconds=60)
            server.kill()
            running.join()
            server.start()
            assert lines() == remaining

        compact(server.port)
        assert lines() == remaining
        assert not any(b"secret" in path.read_bytes() for path in packs())
