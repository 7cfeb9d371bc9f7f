"""Configuration text: defaults, keys, units, environment, assignments, dumps."""

import pytest
import yaml

from loki_py.config.loader import known_keys, parse_config, print_config
from loki_py.config.schema import Config
from loki_py.errors import ConfigInvalid

HOUR_NS = 3_600_000_000_000


def test_empty_config_gives_all_defaults():
    config = parse_config("")

    assert config.model_dump() == Config().model_dump()
    assert config.server.http_listen_port == 3100
    assert config.server.http_listen_address == "127.0.0.1"
    assert not config.auth_enabled
    assert config.ingester.wal.sync == "always"


def test_loki_durations_and_sizes_are_parsed_to_nanoseconds_and_bytes():
    config = parse_config(
        "ingester: {chunk_idle_period: 1h, head_size: 64MB, wal: {dir: /w}}\n"
        "limits_config: {max_line_size: 1MB}\n"
    )

    assert config.ingester.chunk_idle_ns == HOUR_NS
    assert config.ingester.head_bytes_max == 64 << 20
    assert config.wal_directory == "/w"
    assert config.limits.line_bytes_max == 1 << 20


def test_directories_default_to_subfolders_of_the_path_prefix():
    config = parse_config("common: {path_prefix: /srv/loki/}")

    assert config.wal_directory == "/srv/loki/wal"
    assert config.block_directory == "/srv/loki/blocks"
    assert config.chunks_directory == "/srv/loki/chunks"


def test_empty_section_means_its_defaults():
    assert parse_config("server:\n").server == Config().server


@pytest.mark.parametrize(
    ("text", "unknown", "nearest"),
    [
        ("ingester: {wal: {snc: x}}", "ingester.wal.snc", "ingester.wal.sync"),
        ("auth_enabld: true", "auth_enabld", "auth_enabled"),
        (
            "limits_config: {max_line: 3}",
            "limits_config.max_line",
            "limits_config.max_line_size",
        ),
        ("head_size: 3", "head_size", "ingester.head_size"),
    ],
)
def test_unknown_key_error_suggests_the_nearest_known_key(text, unknown, nearest):
    with pytest.raises(ConfigInvalid) as caught:
        parse_config(text)

    assert str(caught.value) == (
        f"unknown key {unknown!r}; the nearest known key is {nearest!r}"
    )


def test_all_unknown_keys_are_reported_together():
    with pytest.raises(ConfigInvalid) as caught:
        parse_config("kitchen: {}\nfrontend: {colour: blue}")

    assert str(caught.value) == (
        "unknown key 'kitchen'; docs/reference/configuration.md lists all;"
        " unknown key 'frontend.colour'; docs/reference/configuration.md lists all"
    )


def test_non_string_secret_is_not_shown_in_the_error():
    etcd = "common.ring.kvstore.etcd"

    with pytest.raises(ConfigInvalid) as caught:
        parse_config("", assignments=[f"{etcd}.password=[12345]"])

    assert f"{etcd}.password" in str(caught.value)
    assert "12345" not in str(caught.value)


@pytest.mark.parametrize(
    "text", ["29", "0123", "1e5", "1_000", "no", "on", "2024-04-01", "12:30:45", ".5"]
)
def test_string_settings_keep_scalars_that_yaml_would_convert(text):
    config = parse_config(
        f"common: {{instance_id: {text}, ring: {{kvstore: {{etcd: "
        f"{{username: {text}, password: {text}}}}}}}}}"
    )

    etcd = config.common.ring.kvstore.etcd
    assert config.common.instance_id == text
    assert etcd.username == etcd.password.get_secret_value() == text


def test_number_and_boolean_settings_follow_yaml_syntax():
    config = parse_config(
        "auth_enabled: on\nserver: {http_listen_port: 0x50}\n"
        "limits_config: {max_query_series: 1_000, required_labels: [1, no]}"
    )

    assert config.auth_enabled is True
    assert config.server.http_listen_port == 80
    assert config.limits.query_series_max == 1000
    assert config.limits.required_labels == ("1", "no")


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("server: {http_port: 1}", "'server.http_listen_port'"),
        ("server: {enabled: true}", "docs/reference/configuration.md lists all"),
        ("http_listen_port: 1", "'server.http_listen_port'"),
        ("schema_confg: {}", "'schema_config'"),
        ("compactor: {retention_enabld: true}", "'compactor.retention_enabled'"),
        ("ingester: {kitchen: 1}", "docs/reference/configuration.md lists all"),
    ],
)
def test_hint_suggests_a_related_key_or_points_to_the_docs(text, hint):
    with pytest.raises(ConfigInvalid, match="unknown key") as caught:
        parse_config(text)

    assert str(caught.value).endswith(hint)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("server: {http_listen_port: 70000}", "or equal to 65535: 70000"),
        ("ingester: {head_size: big}", "ingester.head_size: not a byte size: 'big'"),
        ("ingester: {max_chunk_age: -5}", "ingester.max_chunk_age: not a duration"),
        ("ingester: {wal: {sync: maybe}}", "ingester.wal.sync: "),
        ("limits_config: {max_line_size: x}", "limits_config: max_line_size: "),
        ("[1, 2]", "configuration is not a mapping"),
        ("a: [", "configuration is not YAML: line 1, column 5: "),
        pytest.param(
            "[" * 500,
            "configuration is not YAML: it is nested too deeply",
            id="nested deeply",
        ),
        ("&a {server: *a}", "configuration: a YAML alias is recursive"),
        (
            "limits_config: {ingestion_rate_mb: .inf}",
            "limits_config: ingestion_rate_mb: not a finite number of MB",
        ),
        ("server: 5", "server: not a section with keys of its own: int"),
        ("limits_config: 5", "limits_config: not a section"),
        ("common: {ring: {heartbeat_period: 0}}", "heartbeat_period: must not be 0"),
        ("runtime_config: {file: 'a,http://b/c'}", "only files are read, not URLs"),
        ("server: {http_listen_port: 1.5e+00}", "server.http_listen_port"),
        ("target: all\n---\ntarget: read", "line 2, column 1: a second document"),
    ],
)
def test_invalid_value_error_names_the_key_and_the_problem(text, message):
    with pytest.raises(ConfigInvalid) as caught:
        parse_config(text)

    assert message in str(caught.value)


def test_command_line_assignments_override_the_config_file():
    config = parse_config(
        "auth_enabled: false",
        assignments=["auth_enabled=true", "limits_config.max_query_series=7"],
    )

    assert config.auth_enabled
    assert config.limits.query_series_max == 7


@pytest.mark.parametrize("wrong", ["auth_enabled", "=true", "auth_enabled.x.y=1"])
def test_wrong_assignment_is_refused(wrong):
    with pytest.raises(ConfigInvalid):
        parse_config("auth_enabled: false", assignments=[wrong])


@pytest.mark.parametrize(
    ("text", "port"),
    [("${PORT}", 99), ("${PORT:5}", 99), ("${GONE:5}", 5), ("${GONE:-5}", 5)],
)
def test_environment_is_expanded(text, port):
    config = parse_config(
        f"server: {{http_listen_port: {text}}}", environment={"PORT": "99"}
    )

    assert config.server.http_listen_port == port


@pytest.mark.parametrize("secret", ["a #b", "it's", '"', "a: b", "0123", "[x", " {y} "])
def test_environment_value_with_special_characters_is_preserved(secret):
    etcd = "common: {ring: {kvstore: {etcd: {username: u, password: %s}}}}"

    for written in ("${PW}", '"${PW}"', "'${PW}'"):
        config = parse_config(etcd % written, environment={"PW": secret})
        password = config.common.ring.kvstore.etcd.password.get_secret_value()
        assert password == secret


def test_environment_variables_may_expand_to_lists_sections_and_yaml_lines():
    config = parse_config(
        "limits_config:\n  max_query_series: 7\n  ${MORE}\nserver: ${SERVER}\n${PART}\n"
        "common: {ring: {kvstore: {store: etcd, etcd: {endpoints: ${ETCD}}}}}",
        environment={
            "MORE": "max_line_size: 1MB",
            "SERVER": "{http_listen_port: 1, log_level: warn}",
            "PART": "auth_enabled: true\nquerier: {max_concurrent: 9}",
            "ETCD": "[a:1, b:2]",
        },
    )

    assert (config.limits.query_series_max, config.limits.line_bytes_max) == (
        7,
        1 << 20,
    )
    assert (config.server.http_listen_port, config.server.log_level) == (1, "warn")
    assert (config.auth_enabled, config.querier.concurrent_max) == (True, 9)
    assert config.common.ring.kvstore.etcd.endpoints == ("a:1", "b:2")


def test_error_at_an_unexpanded_variable_suggests_expand_env():
    with pytest.raises(ConfigInvalid, match=r"\$\{…\} .* --config.expand-env"):
        parse_config("server: {log_level: '${LEVEL}'}")


def test_values_of_loki_command_line_switches_are_not_parsed_as_yaml():
    config = parse_config(
        "common: {path_prefix: a}",
        switches=[("common.path_prefix", "b #c: d"), ("server.http_listen_port", "5")],
    )

    assert config.common.path_prefix == "b #c: d"
    assert config.server.http_listen_port == 5


def test_environment_is_not_expanded_by_default():
    warnings = {}

    config = parse_config(
        "common:\n  path_prefix: ${HOME}  # ${X}", note=warnings.__setitem__
    )

    assert config.common.path_prefix == "${HOME}"
    assert "--config.expand-env" in warnings["common.path_prefix"]


def test_doubled_dollar_is_a_literal_dollar():
    config = parse_config("common:\n  path_prefix: $${HOME}", environment={"HOME": "x"})

    assert config.common.path_prefix == "${HOME}"


def test_dump_is_read_back_to_the_same_settings():
    config = parse_config(
        "ingester: {head_size: 3MB}", assignments=["querier.max_concurrent=9"]
    )

    again = parse_config(print_config(config))

    assert again.model_dump() == config.model_dump()


def test_diff_shows_only_what_differs():
    config = parse_config("ingester: {wal: {sync: never}}")

    shown = yaml.safe_load(print_config(config, mode="diff"))

    assert shown == {"ingester": {"wal": {"sync": "never"}}}


def test_dump_in_defaults_mode_ignores_configured_values():
    config = parse_config("auth_enabled: true")

    assert yaml.safe_load(print_config(config, mode="defaults")) == yaml.safe_load(
        print_config(Config())
    )


def test_every_known_key_is_in_the_dump():
    shown = yaml.safe_load(print_config(Config()))

    def is_shown(key):
        value = shown
        for part in key.split("."):
            if part not in value:
                return False
            value = value[part]
        return True

    assert [key for key in known_keys() if not is_shown(key)] == []
