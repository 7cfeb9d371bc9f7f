"""Metrics for in-flight requests and for the process's own log events."""

import logging

import pytest

from loki_py.base.runtime.logs import configure_logs, logger_of
from loki_py.base.runtime.metrics import (
    RequestMetrics,
    log_events_of,
    new_registry,
)

PUSH = {"method": "POST", "route": "push"}


def test_requests_are_in_flight_until_they_succeed_or_fail():
    registry = new_registry("0")
    metrics = RequestMetrics(registry)

    def in_flight():
        return registry.get_sample_value("loki_inflight_requests", PUSH)

    with metrics.in_flight("POST", "push"):
        with metrics.in_flight("POST", "push"), metrics.in_flight("GET", "push"):
            assert in_flight() == 2
        with pytest.raises(ValueError, match="no"), metrics.in_flight("POST", "push"):
            raise ValueError("no")
        assert in_flight() == 1
    assert in_flight() == 0


def test_log_events_are_counted_by_level_unless_below_the_log_level():
    registry = new_registry("0")
    level = configure_logs("info")
    registry.register(log_events_of(level))
    log = logger_of("x")

    log.debug("dropped")
    log.info("kept")
    log.warning("kept")
    log.warning("kept")
    logging.getLogger("library").error("kept")

    counted = {
        name: registry.get_sample_value(
            "loki_internal_log_messages_total", {"level": name}
        )
        for name in ("debug", "info", "warn", "error")
    }
    assert counted == {"debug": 0, "info": 1, "warn": 2, "error": 1}
