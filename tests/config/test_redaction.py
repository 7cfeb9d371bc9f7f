"""Configuration errors never reveal a secret, wherever it was put."""

import pytest
from fakes.runtime_files import parse_overrides
from pydantic import BaseModel, SecretStr

from loki_py.config.limits import Limits
from loki_py.config.loader import parse_config
from loki_py.config.redaction import SHOWN_CHARS_MAX, shown
from loki_py.config.schema import Config
from loki_py.config.security_schema import TokenConfig, parse_tokens
from loki_py.config.validation_errors import SECRET_SECTIONS
from loki_py.config.yaml_text import parse_yaml
from loki_py.errors import ConfigInvalid

SECRET = "topsecret"
TOKENS = [
    "- topsecret",
    "topsecret",
    "topsecret: {}",
    "- [topsecret]",
    "- {topsecret: {scopes: [read]}}",
    "- {name: x, token: topsecret, tenants: ['*'], scopes: [read]}",
    "- {name: x, sha256: topsecret, tenants: ['*'], scopes: [read]}",
    "- {name: x, sha256: [topsecret], tenants: ['*'], scopes: [read]}",
    "- {name: [topsecret], sha256: topsecret, tenants: topsecret, scopes: topsecret}",
    "- {name: x, sha256: x, tenants: ['*'], scopes: [topsecret]}",
]
S3 = "common: {storage: {s3: %s}}"
ETCD = "common: {ring: {kvstore: {etcd: %s}}}"
MEMCACHED = "chunk_store_config: {chunk_cache_config: {memcached_client: %s}}"
URL = "'https://root:topsecret@host:2379'"
CONFIGS = [
    *(f"security: {{tokens: [{text.removeprefix('- ')}]}}" for text in TOKENS),
    "security: {tokens: topsecret}",
    "security: topsecret",
    "security: {enabled: topsecret}",
    "security: {reload_period: topsecret}",
    "security: {jwt: topsecret}",
    "security: {jwt: {leeway: topsecret}}",
    S3 % "'s3://AKIA:topsecret@host/bucket'",
    S3 % "{secret_access_key: [topsecret]}",
    S3 % "{secret_access_key: topsecret}",
    S3 % "{bucketnames: 'topsecret,b'}",
    S3 % "{insecure: topsecret}",
    S3 % "{put_checksum: topsecret}",
    S3 % "{backoff_config: {max_retries: topsecret}}",
    S3 % "{http_config: {dial_timeout: topsecret}}",
    S3 % "{sse: {type: SSE-KMS, kms_encryption_context: topsecret}}",
    ETCD % URL,
    ETCD % f"{{endpoints: {URL}}}",
    ETCD % f"{{endpoints: [{URL}]}}",
    ETCD % f"{{{URL}: x}}",
    ETCD % "{password: {topsecret: x}}",
    ETCD % "{password: topsecret}",
    ETCD % "{password: *topsecret}",
    ETCD % "{password: !topsecret x}",
    ETCD % "{password: !!int topsecret}",
    ETCD % "{password: !!float topsecret}",
    "common: {ring: {kvstore: {prefix: [topsecret]}}}",
    MEMCACHED % "{addresses: topsecret}",
    MEMCACHED % "{timeout: topsecret}",
    f"server: {URL}",
    f"server: {{http_listen_port: {URL}}}",
    f"server: {{log_level: {URL}}}",
    f"server: {{graceful_shutdown_timeout: {URL}}}",
    f"ingester: {{head_size: {URL}}}",
    f"{URL}: x",
    f"limits_config: {URL}",
    f"limits_config: {{max_line_size: {URL}}}",
    f"limits_config: {{deletion_mode: {URL}}}",
    f"limits_config: {{block_ingestion_until: {URL}}}",
    f"limits_config: {{{URL}: 1}}",
]


@pytest.mark.parametrize("text", CONFIGS)
def test_error_for_an_invalid_config_does_not_reveal_the_secret(text):
    with pytest.raises(ConfigInvalid) as caught:
        parse_config(text)

    assert SECRET not in str(caught.value)


@pytest.mark.parametrize("text", TOKENS)
def test_error_for_an_invalid_tokens_file_does_not_reveal_the_secret(text):
    with pytest.raises(ConfigInvalid) as caught:
        parse_tokens(text)

    assert SECRET not in str(caught.value)


@pytest.mark.parametrize(
    "text",
    [
        SECRET,
        f"[{SECRET}]",
        f"overrides: {SECRET}",
        f"overrides: {{t: {SECRET}}}",
        f"overrides: {{t: {{ingestion_rate_mb: {URL}}}}}",
        f"overrides: {{t: {{otlp_config: {SECRET}}}}}",
    ],
)
def test_error_for_invalid_overrides_does_not_reveal_the_secret(text):
    """A file with secrets may be configured as the overrides file by mistake."""
    with pytest.raises(ConfigInvalid, match=r"not a|should be") as caught:
        parse_overrides(text, Limits())

    assert SECRET not in str(caught.value)


def test_assignment_without_a_key_is_not_quoted_in_the_error():
    with pytest.raises(ConfigInvalid) as caught:
        parse_config("", assignments=["auth_enabled=true", SECRET])

    assert str(caught.value) == "assignment 2 is not key.path=value"


def test_unknown_token_key_error_lists_only_the_valid_keys():
    with pytest.raises(ConfigInvalid) as caught:
        parse_tokens(f"[{{name: x, token: {SECRET}}}]")

    assert (
        str(caught.value)
        == "0: a key is not one of name, tenants, scopes, selectors, sha256"
    )


def test_values_that_are_not_secret_are_shown():
    with pytest.raises(ConfigInvalid) as caught:
        parse_config(
            "server: {http_listen_port: abc, log_level: loud}\nauth_enabled: 7\n"
            "no_auth_tenant: [5]\ningester: {disk_ceiling_ratio: 2}"
        )

    assert str(caught.value).replace(", unable", "; unable").split("; ") == [
        "auth_enabled: Input should be a valid boolean",
        "unable to interpret input: 7",
        "no_auth_tenant: Input should be a valid string: list",
        "server.http_listen_port: Input should be a valid integer",
        "unable to parse string as an integer: 'abc'",
        "server.log_level: Input should be 'debug', 'info', 'warn' or 'error': 'loud'",
        "ingester.disk_ceiling_ratio: Input should be less than or equal to 1: 2",
    ]


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ("5x", "'5x'"),
        pytest.param("x" * (SHOWN_CHARS_MAX + 1), "str", id="long"),
        (1.5, "1.5"),
        pytest.param(16**9000, "int", id="large"),
        (["x"], "list"),
        ("http://u:p@h", "'http://<secret>@h'"),
    ],
)
def test_values_in_errors_are_short_and_redacted(value, text):
    assert shown(value) == text


def test_every_secret_setting_is_in_a_section_that_errors_redact():
    secrets = [*secret_keys(Config, ""), *secret_keys(TokenConfig, "security.tokens.")]

    assert len(secrets) == 21
    for key in secrets:
        assert key.removeprefix("limits_config.").startswith(
            tuple(f"{section}." for section in SECRET_SECTIONS)
        )


def secret_keys(model, prefix):
    """Yield the keys whose values are redacted in dumps."""
    for name, field in model.model_fields.items():
        key = prefix + (field.alias or name)
        if field.annotation is SecretStr or name == "sha256":
            yield key
        elif isinstance(field.annotation, type) and issubclass(
            field.annotation, BaseModel
        ):
            yield from secret_keys(field.annotation, f"{key}.")


@pytest.mark.parametrize(
    "text",
    [
        '!!bool "z"',
        '!!int ""',
        "!!int z",
        "!!float z",
        "!!timestamp z",
        "2026-13-01",
        pytest.param("9" * 5000, id="large"),
    ],
)
def test_scalar_invalid_for_its_type_is_reported_with_its_location(text):
    with pytest.raises(ValueError, match="not a value of its type") as caught:
        parse_yaml(f"a: {text}")

    assert str(caught.value).startswith("line 1, column 4: ")


def test_too_deeply_nested_yaml_is_refused():
    with pytest.raises(ValueError, match="nested too deeply"):
        parse_yaml("[" * 500)
