"""`loki-py token` prints a secret and the config entry that accepts it."""

from hashlib import sha256

import pytest

from loki_py.config.security_schema import parse_tokens


@pytest.mark.parametrize(
    ("arguments", "tenants", "scopes"),
    [
        ([], ("fake",), ("read",)),
        (["--scope=write", "--tenant=a", "--tenant=b"], ("a", "b"), ("write",)),
        (["--scope=read", "--scope=admin", "--tenant=*"], ("*",), ("read", "admin")),
        (["--scope=metrics"], (), ("metrics",)),
    ],
)
@pytest.mark.parametrize("name", ["grafana", "no", "a: {b}, 'c'"])
def test_printed_config_entry_is_valid_and_matches_the_printed_secret(
    run, name, arguments, tenants, scopes
):
    status, out, _ = run("token", name, *arguments)

    secret = out.splitlines()[1]
    [token] = parse_tokens(out.partition(secret)[2])
    assert status == 0
    assert token.sha256 == sha256(secret.encode()).hexdigest()
    assert (token.name, token.tenants, token.scopes) == (name, tenants, scopes)


def test_unknown_scope_is_refused(run):
    status, out, err = run("token", "grafana", "--scope=metric")

    assert (status, out) == (2, "")
    assert "'metric' is not a scope; use read, write, metrics, admin" in err


def test_selectors_are_checked_and_printed(run):
    selector = '{team="a", env!="it\'s"}'

    _, out, _ = run("token", "grafana", "--selector", selector)
    status, _, err = run("token", "grafana", "--selector", "team=a")

    [token] = parse_tokens(out.splitlines()[-1])
    assert token.selectors == (selector,)
    assert (status, "selector 'team=a'" in err) == (2, True)
