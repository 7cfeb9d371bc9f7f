"""JWTs: which are accepted or refused, and key rotation."""

import base64
import json

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from loki_py.api.auth.access import Guard
from loki_py.api.auth.gates import Access, Gate
from loki_py.api.auth.issuers import Issuer, JwtVerifier
from loki_py.api.auth.jwt_claims import Roles
from loki_py.api.auth.keys import KeyFile
from loki_py.api.auth.tenants import Tenancy
from loki_py.api.auth.tokens import TokenRegistry
from loki_py.base.runtime.clock import SystemClock
from loki_py.config.security_schema import JwtConfig
from loki_py.errors import AccessDenied, ConfigInvalid

FAR_S = 4_000_000_000
CLAIMS = {
    "sub": "someone",
    "aud": "logs",
    "iss": "us",
    "exp": FAR_S,
    "tenants": ["a", "b"],
    "scope": "read openid",
}


class Provider:
    """A fake identity provider that signs tokens and writes its JWKS file."""

    def __init__(self, folder, key_id="k1"):
        self.file = folder / "jwks.json"
        self.rotate(key_id)

    def rotate(self, key_id):
        """Generate and publish a new key."""
        self.key_id = key_id
        self.key = ec.generate_private_key(ec.SECP256R1())
        public = json.loads(jwt.algorithms.ECAlgorithm.to_jwk(self.key.public_key()))
        jwk = {**public, "kid": key_id, "alg": "ES256", "use": "sig"}
        self.file.write_text(json.dumps({"keys": [jwk]}))

    def token(self, **changes):
        claims = {k: v for k, v in (CLAIMS | changes).items() if v is not None}
        headers = {"kid": self.key_id}
        return jwt.encode(claims, jwt.Key.load(self.key, "ES256"), headers=headers)

    def verifier(self):
        config = JwtConfig(jwks_file=str(self.file), audience="logs", issuer="us")
        self.keys = KeyFile(config.jwks_file)
        self.keys.load()
        return JwtVerifier([Issuer(config, self.keys, Roles(config))], SystemClock())


@pytest.fixture
def provider(tmp_path):
    return Provider(tmp_path)


def test_signed_token_gives_name_tenants_and_scopes(provider):
    principal = provider.verifier().verify(provider.token())

    assert principal.name == "someone"
    assert principal.tenants == {"a", "b"}
    assert principal.scopes == {"read"}


def test_guard_accepts_signed_tokens(provider):
    guard = Guard(
        Tenancy(enabled=True), TokenRegistry(()).find, provider.verifier().verify
    )
    header = f"Bearer {provider.token(tenants='team')}"

    principal, tenant, _ = guard.admit(header, "", Gate(Access.READ))

    assert (principal.name, tenant) == ("someone", "team")
    with pytest.raises(AccessDenied, match="someone may not write"):
        guard.admit(header, "", Gate(Access.WRITE))


def test_tenants_claim_may_be_a_single_string(provider):
    principal = provider.verifier().verify(provider.token(tenants="team a"))

    assert principal.tenants == {"team a"}


def test_token_without_tenants_and_scope_grants_nothing(provider):
    token = provider.token(tenants=None, scope=None)

    principal = provider.verifier().verify(token)

    assert (principal.tenants, principal.scopes) == (frozenset(), frozenset())


@pytest.mark.parametrize(
    "changes",
    [
        {"exp": 1},
        {"exp": None},
        {"sub": None},
        {"aud": "others"},
        {"aud": None},
        {"iss": "them"},
        {"nbf": FAR_S - 1},
    ],
)
def test_wrong_claim_is_refused(provider, changes):
    with pytest.raises(AccessDenied, match="token refused") as caught:
        provider.verifier().verify(provider.token(**changes))

    assert caught.value.status == 401


def test_token_signed_with_another_key_is_refused(provider, tmp_path):
    (tmp_path / "other").mkdir()
    other = Provider(tmp_path / "other")

    with pytest.raises(AccessDenied, match="Signature verification failed"):
        provider.verifier().verify(other.token())


def test_unsigned_token_is_refused(provider):
    token = jwt.encode(CLAIMS, None, algorithm="none", headers={"kid": "k1"})

    with pytest.raises(AccessDenied, match="token refused"):
        provider.verifier().verify(token)


def test_token_with_non_string_algorithm_is_refused(provider):
    header = base64.urlsafe_b64encode(b'{"alg": ["RS256"]}').decode()

    with pytest.raises(AccessDenied, match="token refused"):
        provider.verifier().verify(f"{header}.e30.AAAA")


def test_token_signed_with_a_shared_secret_is_refused(provider):
    token = signed("s" * 32, "HS256", kid="k1")

    with pytest.raises(AccessDenied, match="token refused"):
        provider.verifier().verify(token)


def test_key_rotation_invalidates_tokens_already_verified(provider):
    verifier = provider.verifier()
    old = provider.token()
    verifier.verify(old)

    provider.rotate("k2")
    provider.keys.load()

    assert verifier.verify(provider.token()).name == "someone"
    with pytest.raises(AccessDenied, match="its signing key is unknown"):
        verifier.verify(old)


@pytest.mark.parametrize("text", ["", "{", '{"keys": []}', "[]"])
def test_invalid_key_file_leaves_the_old_keys_in_use(provider, text):
    verifier = provider.verifier()
    provider.file.write_text(text)

    with pytest.raises(ConfigInvalid, match=r"jwks\.json"):
        provider.keys.load()

    assert verifier.verify(provider.token()).name == "someone"


RSA = [rsa.generate_private_key(65_537, 2_048) for _ in range(2)]
EC = [ec.generate_private_key(curve()) for curve in (ec.SECP256R1, ec.SECP384R1)]


def jwk_of(key, **members):
    kind = "RSA" if isinstance(key, rsa.RSAPrivateKey) else "EC"
    algorithm = getattr(jwt.algorithms, f"{kind}Algorithm")
    public = algorithm.to_jwk(key.public_key(), as_dict=True)
    return {k: v for k, v in public.items() if k != "key_ops"} | members


def signed(key, algorithm, **headers):
    return jwt.encode(CLAIMS, jwt.Key.load(key, algorithm), headers=headers)


OCT = {"kty": "oct", "k": "c2VjcmV0" * 8}


@pytest.mark.parametrize(
    ("keys", "token"),
    [
        ([jwk_of(RSA[0])], signed(RSA[0], "RS512")),
        ([jwk_of(RSA[0], kid="a")], signed(RSA[0], "PS256", kid="a")),
        ([jwk_of(key) for key in (*EC, *RSA)], signed(RSA[1], "RS256")),
        ([jwk_of(key) for key in (*RSA, *EC)], signed(EC[1], "ES384", kid="x")),
        ([jwk_of(RSA[0], kid="a"), jwk_of(RSA[1])], signed(RSA[1], "RS256", kid="b")),
        ([jwk_of(RSA[0], kid="a"), jwk_of(EC[0], kid="a")], signed(EC[0], "ES256")),
        (
            [{"kty": "new"}, OCT, jwk_of(EC[0], key_ops=["verify"])],
            signed(EC[0], "ES256"),
        ),
    ],
    ids=("no alg", "no alg, PSS", "no names", "kinds", "some names", "one name", "odd"),
)
def test_optional_jwk_members_may_be_missing(provider, keys, token):
    """RFC 7517 makes `kid`, `alg`, `use` and `key_ops` optional."""
    provider.file.write_text(json.dumps({"keys": keys}))

    assert provider.verifier().verify(token).name == "someone"


@pytest.mark.parametrize(
    ("members", "headers"),
    [
        ({"alg": "RS512"}, {}),
        ({"kid": "a"}, {"kid": "b"}),
    ],
)
def test_jwk_alg_and_kid_must_match_the_token(provider, members, headers):
    provider.file.write_text(json.dumps({"keys": [jwk_of(RSA[0], **members)]}))

    with pytest.raises(AccessDenied, match="its signing key is unknown"):
        provider.verifier().verify(signed(RSA[0], "RS256", **headers))


@pytest.mark.parametrize("members", [{"use": "enc"}, {"key_ops": ["encrypt"]}])
def test_encryption_key_is_not_used_to_verify_signatures(provider, members):
    provider.file.write_text(json.dumps({"keys": [jwk_of(RSA[0], **members)]}))

    with pytest.raises(ConfigInvalid, match="none of its 1 keys can verify signatures"):
        provider.verifier()
