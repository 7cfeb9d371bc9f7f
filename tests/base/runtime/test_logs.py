"""The server's own logs: formats, levels, and events logged by libraries."""

import json
import logging
import sys

import pytest

from loki_py.base.runtime.logs import AUDIT, Throttle, configure_logs, logger_of


def test_event_is_one_logfmt_line(capsys):
    configure_logs("info")

    logger_of("wal").info("segment opened", number=3, path="a b")

    line = capsys.readouterr().err
    assert line.startswith("ts=")
    assert line.endswith(
        'level=info component=wal msg="segment opened" number=3 path="a b"\n'
    )


def test_event_is_json_if_configured(capsys):
    configure_logs("info", log_format="json")

    logger_of("wal").warning("odd")

    event = json.loads(capsys.readouterr().err)
    assert (event["level"], event["msg"]) == ("warn", "odd")


def test_level_can_change_while_running(capsys):
    level = configure_logs("warn")
    log = logger_of("x")

    log.info("dropped")
    level.set("debug")
    log.debug("kept")

    assert "dropped" not in (output := capsys.readouterr().err)
    assert "kept" in output


def test_audit_is_written_at_every_level(capsys):
    configure_logs("error")

    logger_of(AUDIT).warning("read", restricted=True)

    assert capsys.readouterr().err.endswith(
        "component=audit msg=read restricted=true\n"
    )


@pytest.mark.parametrize(
    "text", ["4\xa0200", "a\nb", "a\\n\t", '"ä" \\', "\x1b\x7f\u2028", "\U000e0001"]
)
def test_quoted_value_has_only_the_escapes_that_logfmt_shares_with_json(capsys, text):
    configure_logs("info")

    logger_of("x").info("event", value=text)

    assert json.loads(capsys.readouterr().err.partition(" value=")[2]) == text


def test_unknown_level_changes_nothing():
    level = configure_logs("warn")

    with pytest.raises(ValueError, match='unrecognized log level "loud"'):
        level.set("loud")

    assert level.name == "warn"


def test_library_events_use_our_format(capsys):
    configure_logs("info")

    logging.getLogger("uvicorn").warning("careful %s", 7)

    assert 'level=warn component=uvicorn msg="careful 7"' in capsys.readouterr().err


def test_exception_is_logged_on_one_line(capsys):
    configure_logs("info")

    try:
        sys.intern(3)
    except TypeError:
        logger_of("x").exception("bad")

    output = capsys.readouterr().err
    assert output.count("\n") == 1
    assert "TypeError" in output


def test_throttle_allows_one_event_per_period_and_counts_suppressed_events():
    throttle = Throttle(period_ns=10)

    assert [throttle.take(now_ns) for now_ns in (100, 101, 109, 110, 120)] == [
        0,
        None,
        None,
        2,
        0,
    ]


@pytest.mark.parametrize("log_format", ["logfmt", "json"])
def test_client_input_cannot_inject_log_lines(capsys, log_format):
    """Client input cannot send control sequences to the log's terminal either."""
    configure_logs("info", log_format=log_format)

    logger_of("x").info("refused", tenant="a\r\nlevel=error\x1b[2J\x9b2J\u202eb\u2028")

    output = capsys.readouterr().err
    assert output.count("\n") == 1
    assert output.strip("\n").isprintable()
