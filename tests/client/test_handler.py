"""The logging handler: batches, retries, limits; it never fails or blocks a program."""

import json
import logging
import os
import subprocess
import sys
import threading

import pytest
from client.fake_store import answering
from fakes.http_receiver import HttpReceiver

from loki_py.client import LokiHandler, RequestFailed
from loki_py.client.connection import Connections
from loki_py.client.delivery import Bounds

WAIT_S_MAX = 30
QUICK = Bounds(batch_s=0.01, close_s=WAIT_S_MAX)


@pytest.fixture
def store(monkeypatch):
    monkeypatch.setattr("loki_py.client.delivery.backoff_s", lambda *_, **__: 0.001)
    return answering(monkeypatch)


@pytest.fixture
def logger(request):
    logger = logging.Logger(f"test.{request.node.name}", logging.DEBUG)  # noqa: LOG001
    yield logger
    for handler in logger.handlers:
        handler.close()


@pytest.fixture
def handler(store, logger):  # noqa: ARG001
    handler = LokiHandler("http://store.invalid:3100", {"app": "a"}, bounds=QUICK)
    logger.addHandler(handler)
    return handler


class BlockingStore:
    """A store whose requests block until `release` is set."""

    def __init__(self, monkeypatch):
        self.called = threading.Event()
        self.release = threading.Event()
        monkeypatch.setattr(Connections, "_request_once", self.request)

    def request(self, *_):
        self.called.set()
        assert self.release.wait(WAIT_S_MAX)
        return b""


def values(store):
    return [value for stream in store.pushed for value in stream["values"]]


def test_record_is_pushed_with_level_logger_and_extras_as_metadata(
    store, handler, logger
):
    logger.warning("took %d ms", 7, extra={"order": 12})
    handler.flush()

    [[_, line, metadata]] = values(store)
    assert line == "took 7 ms"
    assert metadata == {"level": "warning", "logger": logger.name, "order": "12"}
    assert store.pushed[0]["stream"] == {"app": "a"}
    assert handler.counts.sent == 1


def test_traceback_is_appended_to_the_log_line(store, handler, logger):
    try:
        raise KeyError("missing")  # noqa: TRY301
    except KeyError:
        logger.exception("no order")
    handler.flush()

    [[_, line, _]] = values(store)
    assert line.startswith("no order\nTraceback")
    assert line.endswith("KeyError: 'missing'")


def test_equal_records_are_all_kept(store, handler, logger):
    """The store deduplicates equal entries, so each record gets its own timestamp."""
    record = logger.makeRecord(logger.name, logging.INFO, "", 0, "tick", (), None)
    for _ in range(100):
        handler.handle(record)
    handler.flush()

    assert len({ns for ns, _, _ in values(store)}) == 100


def test_many_records_go_in_few_requests(store, handler, logger):
    for number in range(2500):
        logger.info("line %d", number)
    handler.flush()

    assert [line for _, line, _ in values(store)] == [f"line {n}" for n in range(2500)]
    assert len(store.requests) <= 50


def test_batch_is_retried_until_the_store_accepts_it(store, handler, logger):
    store.responses = [
        RequestFailed("busy", status=503),
        RequestFailed("busy", status=429),
    ]
    logger.info("one")
    while handler.counts.sent == 0:
        handler.flush()

    assert len(store.requests) == 3
    assert handler.counts.failed_attempts == 2
    assert handler.counts.refused == 0


def test_rejected_batch_is_dropped_and_reported(store, handler, logger, capsys):
    store.responses = [RequestFailed("entry too old", status=400)]
    logger.info("one")
    handler.flush()
    logger.info("two")
    handler.flush()

    assert handler.counts.refused == 1
    assert handler.counts.sent == 1
    assert "log records are lost: entry too old" in capsys.readouterr().err


def test_full_queue_drops_and_counts_records_without_blocking(
    monkeypatch, logger, capsys
):
    store = BlockingStore(monkeypatch)
    bounds = Bounds(queue_entries_max=10, batch_entries_max=1, batch_s=0)
    handler = LokiHandler("http://store.invalid:3100", {"app": "a"}, bounds=bounds)
    logger.addHandler(handler)
    logger.info("in hand")
    assert store.called.wait(WAIT_S_MAX)

    for _ in range(25):
        logger.info("one")

    assert handler.counts.dropped == 15
    store.release.set()
    handler.close()
    assert handler.counts.sent == 11
    assert capsys.readouterr().err.count("log records are lost") == 1


def test_the_queue_is_bounded_in_bytes_too(monkeypatch, logger, capsys):
    store = BlockingStore(monkeypatch)
    bounds = Bounds(queue_bytes_max=1000)
    handler = LokiHandler("http://store.invalid:3100", {"app": "a"}, bounds=bounds)
    logger.addHandler(handler)

    for _ in range(3):
        logger.info("x" * 400)

    assert handler.counts.dropped == 1
    store.release.set()
    handler.close()
    assert "they arrive faster" in capsys.readouterr().err


def test_close_counts_queued_records_as_undelivered_if_the_store_is_down(
    store, handler, logger, capsys
):
    store.responses = [RequestFailed("no answer")] * 1000
    logger.info("one")
    logger.info("two")
    handler.close()

    counts = handler.counts
    assert (counts.undelivered, counts.dropped, counts.sent) == (2, 0, 0)
    assert "no answer" in capsys.readouterr().err


def test_record_logged_after_close_is_sent_along_with_undelivered_records(
    store, handler, logger
):
    store.responses = [RequestFailed("no answer")] * 1000
    logger.info("early")
    handler.close()
    store.responses = []
    store.requests.clear()

    logger.info("late")
    handler.close()

    assert {line for _, line, _ in values(store)} == {"early", "late"}
    assert (handler.counts.undelivered, handler.counts.sent) == (0, 2)


PROGRAM = """
import io, logging, logging.config, sys, uvicorn
from loki_py.client import LokiHandler
logger = logging.getLogger("shop")
logger.addHandler(LokiHandler(sys.argv[1], dict(app="shop")))
for line in ("first", "second"):
    logger.error(line)
    {}
logger.error("last")
"""
INI = """
[loggers]
keys=root
[handlers]
keys=
[formatters]
keys=
[logger_root]
handlers=
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "configure",
    [
        "logging.config.dictConfig(dict(version=1, disable_existing_loggers=False))",
        f"logging.config.fileConfig(io.StringIO({INI!r}), None, False)",
        "uvicorn.Config('app')",
        "logging.shutdown()",
    ],
)
def test_records_are_sent_despite_logging_reconfiguration_and_at_exit(configure):
    with HttpReceiver() as receiver:
        command = [sys.executable, "-c", PROGRAM.format(configure), receiver.url]
        done = subprocess.run(command, capture_output=True, text=True, check=True)

    pushed = [json.loads(body)["streams"][0]["values"] for body in receiver.bodies()]
    assert [value[1] for each in pushed for value in each] == [
        "first",
        "second",
        "last",
    ]
    assert done.stderr == ""


DEBUGGING = """
import logging, logging.config, sys
from loki_py.client import Bounds, LokiHandler
handler = LokiHandler(sys.argv[1], dict(app="shop"), bounds=Bounds(batch_s=60))
logging.basicConfig(level=sys.argv[2], handlers=[handler], format="%(message)s")
logging.error("first")
handler.flush()
logging.error("second")
logging.getLogger().setLevel(sys.argv[2])
logging.config.dictConfig(dict(version=1))
print(handler.counts.undelivered)
"""


@pytest.mark.slow
@pytest.mark.parametrize("level", ["DEBUG", "INFO"])
def test_logging_by_urllib3_is_not_pushed_and_does_not_block_a_flush(level):
    with HttpReceiver() as receiver:
        command = [sys.executable, "-c", DEBUGGING, receiver.url, level]
        done = subprocess.run(command, check=True, capture_output=True, text=True)

    pushed = [json.loads(body)["streams"][0]["values"] for body in receiver.bodies()]
    assert [value[1] for each in pushed for value in each] == ["first", "second"]
    assert (done.stdout, done.stderr) == ("0\n", "")


MULTIPROCESSING = """
import logging, multiprocessing, sys
from loki_py.client import LokiHandler
logging.getLogger().addHandler(LokiHandler(sys.argv[1], dict(app="shop")))
for method in ("fork", "forkserver", "spawn") if __name__ == "__main__" else ():
    context = multiprocessing.get_context(method)
    child = context.Process(target=logging.error, args=[method])
    child.start()
    child.join()
"""


@pytest.mark.slow
def test_multiprocessing_children_send_their_records_on_exit(tmp_path):
    (tmp_path / "family.py").write_text(MULTIPROCESSING)

    with HttpReceiver() as receiver:
        subprocess.run(
            [sys.executable, tmp_path / "family.py", receiver.url], check=True
        )

    pushed = [json.loads(body)["streams"][0]["values"] for body in receiver.bodies()]
    assert [value[1] for [value] in pushed] == ["fork", "forkserver", "spawn"]


def test_handler_does_not_block_while_logging_is_being_reconfigured(
    store, handler, logger
):
    logger.info("first")
    handler.close()
    record = logging.makeLogRecord({"name": "shop", "msg": "meanwhile"})
    thread = threading.Thread(target=handler.handle, args=[record], daemon=True)

    with logging._lock:  # `dictConfig` holds this lock
        thread.start()
        thread.join(30)
        assert not thread.is_alive()
    handler.close()

    assert [line for _, line, _ in values(store)] == ["first", "meanwhile"]


def test_lone_surrogates_do_not_fail_a_batch(store, handler, logger):
    logger.info("a\ud800b")
    handler.flush()

    assert [line for _, line, _ in values(store)] == ["a?b"]


def test_a_record_that_cannot_be_formatted_does_not_fail_the_program(
    store, handler, logger, capsys
):
    logger.info("%d", "no number")
    handler.flush()

    assert values(store) == []
    assert "Logging error" in capsys.readouterr().err


def test_a_child_process_sends_its_own_records(store, handler, logger):
    """The sender thread does not survive a fork, and the child gets its own queue."""
    logger.info("parent")
    handler.flush()
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        store.requests.clear()
        logger.info("child")
        handler.flush()
        os.write(writing, repr([line for _, line, _ in values(store)]).encode())
        os._exit(0)
    os.close(writing)
    os.waitpid(child, 0)

    assert os.read(reading, 1000) == b"['child']"
    os.close(reading)


def test_handler_without_labels_is_refused():
    with pytest.raises(ValueError, match="one label"):
        LokiHandler("http://store.invalid:3100", {})
