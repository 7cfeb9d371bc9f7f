"""Overrides are reloaded from files at run time, and kept if a file is invalid."""

import gzip
import time
from pathlib import Path

import pytest
from fakes.slow_writer import SlowWriter, write_at_once
from fakes.waiting import eventually
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from loki_py.app.checks.limit_checks import check_selectors
from loki_py.config.limits import Limits
from loki_py.config.overrides import FileOverrides
from loki_py.config.yaml_text import parse_yaml
from loki_py.errors import ConfigInvalid

GOOD = "overrides: {t1: {max_query_series: 7}}"
MILLISECOND_NS = 1_000_000
HOUR_NS = 3_600 * 10**9


def overrides_of(*paths, defaults=None, period_ns=MILLISECOND_NS, **given):
    registry = CollectorRegistry()
    overrides = FileOverrides(
        paths, defaults or Limits(), period_ns=period_ns, registry=registry, **given
    )
    name = "loki_runtime_config_last_reload_successful"
    return overrides, lambda name=name: registry.get_sample_value(name)


@pytest.fixture
def path(tmp_path):
    path = tmp_path / "overrides.yaml"
    path.write_text(GOOD)
    return path


def test_listed_tenant_gets_its_overrides_and_other_tenants_the_defaults(path):
    overrides, succeeded = overrides_of(path)

    overrides.load()

    assert overrides.limits_of("t1").query_series_max == 7
    assert overrides.limits_of("t2") is overrides.defaults
    assert succeeded() == 1


def test_unchanged_file_keeps_the_same_limits(path):
    overrides, _ = overrides_of(path)
    overrides.load()
    before = overrides.limits_of("t1")

    overrides.load()

    assert overrides.limits_of("t1") is before


@pytest.mark.parametrize(
    "text",
    [
        "overrides: {t1: {nope: 1}}",
        "a: [",
        "\udcff",
        "overrides: {t1: {ingestion_rate_mb: .inf}}",
        '!!bool "z"',
        '!!int ""',
        pytest.param("[" * 500, id="nested deeply"),
    ],
)
def test_bad_file_keeps_the_last_good_limits(path, text):
    overrides, succeeded = overrides_of(path)
    overrides.load()
    path.write_bytes(text.encode("utf-8", "surrogateescape"))

    with pytest.raises(ConfigInvalid, match=r"overrides\.yaml"):
        overrides.load()

    assert overrides.limits_of("t1").query_series_max == 7
    assert succeeded() == 0
    assert succeeded("loki_runtime_config_reload_failures_total") == 1
    timestamp_metric = "loki_runtime_config_last_reload_success_timestamp_seconds"
    assert time.time() - succeeded(timestamp_metric) < 60


def test_half_written_file_does_not_take_effect(path, monkeypatch):
    overrides, _ = overrides_of(path)
    overrides.load()
    SlowWriter(monkeypatch).write(path, "", GOOD)

    overrides.load()

    assert overrides.limits_of("t1").query_series_max == 7


def test_missing_file_is_named_in_the_error(tmp_path):
    overrides, _ = overrides_of(tmp_path / "gone.yaml")

    with pytest.raises(ConfigInvalid, match=r"gone\.yaml"):
        overrides.load()


def test_later_overrides_file_takes_precedence(path, tmp_path):
    second = tmp_path / "second.yaml"
    second.write_text("overrides: {t1: {max_query_series: 9}}")
    overrides, _ = overrides_of(path, second)

    overrides.load()

    assert overrides.limits_of("t1").query_series_max == 9


async def test_changed_file_takes_effect_after_the_reload_period(path):
    overrides, succeeded = overrides_of(path)
    await overrides.start()
    write_at_once(path, "overrides: {t1: {nope: 1}}")
    await eventually(lambda: succeeded() == 0)
    write_at_once(path, "overrides: {t1: {max_query_series: 8}}")
    await eventually(lambda: succeeded() == 1)
    await overrides.stop()

    assert overrides.limits_of("t1").query_series_max == 8


class FailingFile:
    """A file whose reads raise an unexpected error while `failure` is set."""

    failure = None

    def stat(self):
        return Path(__file__).stat()

    def read_bytes(self):
        if self.failure is not None:
            raise self.failure
        return GOOD.encode()


async def test_unexpected_error_is_logged_and_reloading_continues():
    file = FailingFile()
    overrides, succeeded = overrides_of(file)
    await overrides.start()
    with capture_logs() as events:
        file.failure = OverflowError("topsecret")
        await eventually(lambda: succeeded() == 0)
        file.failure = None
        await eventually(lambda: succeeded() == 1)
    await overrides.stop()

    assert events[0]["error"].startswith("OverflowError at ")
    assert "topsecret" not in str(events)


async def test_unusable_limits_are_refused_at_startup_and_on_reload(path):
    bad = "{retention_stream: [{selector: '{a=', period: 24h}]}"
    text = r"retention_stream: selector '{a=': parse error"
    overrides, succeeded = overrides_of(path, check=check_selectors)
    overrides.load()
    path.write_text(f"overrides: {{t1: {bad}}}")

    with pytest.raises(ConfigInvalid, match=rf"overrides\.yaml: overrides\.t1: {text}"):
        overrides.load()

    assert overrides.limits_of("t1").query_series_max == 7
    assert succeeded() == 0
    defaults = Limits.from_mapping(parse_yaml(bad))
    overrides, _ = overrides_of(defaults=defaults, check=check_selectors)
    with pytest.raises(ConfigInvalid, match=rf"limits_config\.{text}"):
        await overrides.start()


async def test_limits_that_have_less_effect_than_in_loki_log_a_warning(path):
    """Each limit warns once, not per tenant; values that work as in Loki never warn."""
    path.write_text(
        "overrides:\n"
        "  t1: {cardinality_limit: 9, max_query_series: 7}\n"
        "  t2: {cardinality_limit: 8, max_query_parallelism: 0}\n"
    )
    defaults = Limits.from_mapping({"max_query_parallelism": 16})
    overrides = FileOverrides(
        [path], defaults, period_ns=HOUR_NS, registry=CollectorRegistry()
    )

    with capture_logs() as events:
        await overrides.start()
        overrides.load()
        await overrides.stop()

    warnings = [(e["key"], e["why"], e.get("tenants")) for e in events]
    assert warnings == [
        ("limits_config.max_query_parallelism", "only 0 has an effect here", None),
        ("overrides.t1.cardinality_limit", "it has no effect here", 2),
    ]
    assert {e["log_level"] for e in events} == {"warning"}


def test_file_may_be_compressed(path):
    path.write_bytes(gzip.compress(GOOD.encode()))
    overrides, _ = overrides_of(path)

    overrides.load()

    assert overrides.limits_of("t1").query_series_max == 7
    path.write_bytes(gzip.compress(GOOD.encode())[:-9])
    with pytest.raises(ConfigInvalid, match="not valid gzip"):
        overrides.load()


def test_error_names_the_files_of_the_tenant(path, tmp_path):
    second = tmp_path / "second.yaml"
    second.write_text("overrides: {t1: {max_line_size: wide}}")

    with pytest.raises(ConfigInvalid, match=r"overrides\.yaml, .*second\.yaml: .*\.t1"):
        overrides_of(path, second)[0].load()


def test_invalid_selector_of_a_policy_is_refused(path):
    path.write_text("overrides: {t1: {policy_stream_mapping: {p: [{selector: '{a'}]}}}")

    with pytest.raises(ConfigInvalid, match="t1: policy_stream_mapping: selector"):
        overrides_of(path, check=check_selectors)[0].load()
