"""The retention settings in effect are logged at startup."""

import pytest
from fakes.runtime_files import parse_overrides

from loki_py.app.checks import retention_log
from loki_py.cli.settings import read_config


@pytest.fixture
def logged(monkeypatch):
    """Return a function that gives the (level, fields) logged for some settings."""
    lines = []

    class Log:
        def __getattr__(self, level):
            return lambda _, **fields: lines.append((level, fields))

    def logged(*settings, overrides="", like_loki=False):
        config, _ = read_config(None, {}, (), settings, like_loki=like_loki)
        retention_log.log_retention(config, parse_overrides(overrides, config.limits))
        return lines

    monkeypatch.setattr(retention_log, "log", Log())
    return logged


def test_retention_is_off_with_a_warning_when_started_as_loki(logged):
    lines = logged(
        "limits_config.retention_period=24h",
        overrides="overrides: {a: {retention_bytes: 1GB}, b: {retention_period: 0s}}",
        like_loki=True,
    )

    keys = "limits_config.retention_period,overrides.a.retention_bytes"
    assert lines == [("info", {}), ("warning", {"keys": keys})]


def test_retention_period_below_a_day_logs_a_warning(logged):
    lines = logged(overrides="overrides: {a: {retention_period: 6m}}")

    assert lines == [
        ("info", {"period": "unlimited", "tenants": 1}),
        ("info", {"section": "overrides.a", "period": "6m"}),
        ("warning", {"key": "overrides.a.retention_period", "period": "6m"}),
    ]
