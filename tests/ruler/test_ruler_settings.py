"""Ruler settings and their per-tenant overrides."""

import pytest

from loki_py.config.limits import Limits
from loki_py.config.loader import parse_config
from loki_py.errors import ConfigInvalid
from loki_py.ruler.notifier import alertmanager_of
from loki_py.ruler.remote_write import remote_write_of

RULER = """
ruler:
  alertmanager_url: http://a:9093
  alertmanager_client: {basic_auth_username: u, basic_auth_password: p}
  remote_write:
    enabled: true
    clients:
      main:
        url: http://p:9090/api/v1/write
        headers: {A: b}
        queue_config: {capacity: 5, max_samples_per_send: 7}
  disabled_tenants: noisy, gone
"""


@pytest.fixture(scope="module")
def ruler():
    return parse_config(RULER).ruler


def test_tenant_overrides_are_merged_key_by_key(ruler):
    """Loki differs here: it replaces the whole block."""
    limits = Limits.from_mapping(
        {
            "ruler_alertmanager_config": {
                "alertmanager_client": {"basic_auth_username": "other"},
            },
            "ruler_remote_write_config": {
                "main": {"headers": {"C": "d"}},
                "more": {"url": "http://more"},
            },
        }
    )

    alertmanager = alertmanager_of(ruler, limits)
    clients = remote_write_of(ruler, limits)

    assert alertmanager.alertmanager_url == "http://a:9093"
    assert alertmanager.alertmanager_client.basic_auth_username == "other"
    password = alertmanager.alertmanager_client.basic_auth_password
    assert password.get_secret_value() == "p"
    assert clients["main"].url == "http://p:9090/api/v1/write"
    assert clients["main"].headers == {"C": "d"}
    assert clients["main"].queue_config.samples_max == 7
    assert clients["more"].url == "http://more"


@pytest.mark.parametrize(("host", "user"), [("a", "u"), ("b", "")])
def test_credentials_of_the_ruler_go_only_to_its_alertmanager(ruler, host, user):
    own = {"ruler_alertmanager_config": {"alertmanager_url": f"http://{host}:9093"}}

    client = alertmanager_of(ruler, Limits.from_mapping(own)).alertmanager_client

    assert client.basic_auth_username == user
    assert bool(client.basic_auth_password.get_secret_value()) == bool(user)


def test_tenant_that_uses_one_of_the_rulers_alertmanagers_keeps_the_credentials(ruler):
    both = ruler.model_copy(update={"alertmanager_url": "http://a, http://b"})
    own = {"ruler_alertmanager_config": {"alertmanager_url": "http://b"}}

    client = alertmanager_of(both, Limits.from_mapping(own)).alertmanager_client

    assert client.basic_auth_username == "u"


def test_password_of_a_tenant_replaces_the_rulers_token():
    ruler = parse_config("ruler: {alertmanager_client: {credentials: token}}").ruler
    own = {"alertmanager_client": {"basic_auth_username": "own"}}
    limits = Limits.from_mapping({"ruler_alertmanager_config": own})

    client = alertmanager_of(ruler, limits).alertmanager_client

    assert client.basic_auth_username == "own"
    assert client.credentials.get_secret_value() == ""


def test_credentials_in_the_default_limits_go_to_no_other_alertmanager(ruler):
    shared = {"alertmanager_client": {"credentials": "secret"}}
    defaults = Limits.from_mapping({"ruler_alertmanager_config": shared})
    own = {"ruler_alertmanager_config": {"alertmanager_url": "http://b:9093"}}

    of_all = alertmanager_of(ruler, defaults).alertmanager_client
    limits = Limits.from_mapping(own, base=defaults)
    of_tenant = alertmanager_of(ruler, limits).alertmanager_client

    assert of_all.credentials.get_secret_value() == "secret"
    assert of_tenant.credentials.get_secret_value() == ""


def test_remote_write_can_be_disabled(ruler):
    """Remote write can be disabled globally or per tenant."""
    disabled = Limits.from_mapping({"ruler_remote_write_disabled": True})
    off = parse_config("ruler: {remote_write: {clients: {a: {url: b}}}}").ruler

    assert list(remote_write_of(ruler, Limits())) == ["main"]
    assert remote_write_of(ruler, disabled) == {}
    assert remote_write_of(off, Limits()) == {}


def test_enabled_and_disabled_tenants_select_who_is_evaluated(ruler):
    """A tenant in both lists is disabled."""
    few = parse_config("ruler: {enabled_tenants: 'a,b', disabled_tenants: b}").ruler

    assert [ruler.serves(name) for name in ("a", "noisy", "gone")] == [1, 0, 0]
    assert [few.serves(name) for name in ("a", "b", "c")] == [1, 0, 0]


def test_rules_directory_is_read_from_any_of_lokis_settings():
    """`ruler_storage.local.directory` takes precedence."""
    common = "common: {storage: {filesystem: {rules_directory: /common}}}\n"
    legacy = "ruler: {storage: {type: local, local: {directory: /legacy}}}\n"

    def directory(text):
        return parse_config(text).ruler_storage.local.directory

    assert directory(common) == "/common"
    assert directory(common + legacy) == "/legacy"
    assert directory(common + "ruler_storage: {local: {directory: /own}}") == "/own"


def test_secrets_are_not_shown_in_errors():
    """This includes the secrets in per-tenant settings."""
    text = "{a: {authorization: {credentials: [s3cret]}}}"
    for bad in (
        f"ruler: {{remote_write: {{clients: {text}}}}}",
        f"limits_config: {{ruler_remote_write_config: {text}}}",
    ):
        with pytest.raises(ConfigInvalid) as caught:
            parse_config(bad)
        assert "authorization.credentials" in str(caught.value)
        assert "s3cret" not in str(caught.value)
