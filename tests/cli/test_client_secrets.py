"""Clients send credentials to the store, and never reveal them in errors."""

import http.server
import logging
import ssl
import threading

import pytest
from fakes.certificates import Authority

from loki_py.client import Client, LokiHandler, RequestFailed
from loki_py.client.connection import Server

SECRET = "topsecret"


class Store(http.server.BaseHTTPRequestHandler):
    """Returns no labels, and records the Authorization header of each GET."""

    def do_GET(self):
        self.server.authorizations.append(self.headers.get("Authorization"))
        self.respond(b'{"data":[]}')

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.respond(b"")

    def respond(self, body):
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@pytest.fixture
def store():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Store) as store:
        store.authorizations = []
        thread = threading.Thread(target=store.serve_forever, args=(0.01,))
        thread.start()
        yield store
        store.shutdown()
        thread.join()


def url_of(store, *, user=""):
    return f"http://{user}127.0.0.1:{store.server_port}"


@pytest.mark.parametrize("token", [SECRET, f"{SECRET}\n", f" {SECRET}\r\n"])
def test_token_is_sent_without_surrounding_whitespace(store, token):
    with Client(url_of(store), token=token) as client:
        client.labels()

    assert store.authorizations == [f"Bearer {SECRET}"]


def test_credentials_in_the_url_are_sent_but_left_out_of_errors(store):
    with Client(url_of(store, user=f"me:{SECRET}@")) as client:
        client.labels()
        store.shutdown()
        store.server_close()
        client.close()
        with pytest.raises(RequestFailed) as failed:
            client._connections.request("GET", "/")

    assert store.authorizations == ["Basic bWU6dG9wc2VjcmV0"]
    assert SECRET not in str(failed.value)


@pytest.mark.parametrize(
    "wrong",
    [
        {"token": f"a\n{SECRET}"},
        {"token": f"{SECRET}€"},
        {"headers": {"X-Key": f"{SECRET}\n"}},
        {"url": f"http://me:{SECRET}#x@store:3100"},
        {"url": f"http://me:{SECRET}@store:x"},
        {"url": f"me:{SECRET}@store:3100"},
        {"url": f"http://me:{SECRET}℀@store:3100"},
        {"proxy": f"http://me:{SECRET}/x@proxy:3128"},
        {"proxy": f"http://me:{SECRET}@proxy:x"},
        {"proxy": f"me:{SECRET}@proxy:3128"},
    ],
    ids=str,
)
def test_invalid_connection_settings_are_refused_without_revealing_secrets(wrong):
    with pytest.raises(ValueError, match=r"not an? |the header") as refused:
        Server(**{"url": "http://store:3100", **wrong})

    assert SECRET not in str(refused.value)
    assert refused.value.__cause__ is None


def test_repr_of_connection_settings_contains_no_secrets():
    server = Server(
        f"http://me:{SECRET}@store",
        token=SECRET,
        headers={"X-Key": SECRET},
        proxy=f"http://me:{SECRET}@proxy",
    )

    assert SECRET not in repr(server)


@pytest.mark.parametrize("option", ["--bearer-token", "--proxy-url", "--addr"])
def test_command_line_errors_reveal_no_secret(run, option):
    given = {"--bearer-token": f"{SECRET}\nx"}.get(option, f"http://a:{SECRET}@b:x")

    status, out, err = run("labels", f"{option}={given}")

    assert status == 2
    assert SECRET not in out + err


@pytest.fixture
def mutual(store, tmp_path):
    """Switch the store to mutual TLS; return the client's connection settings."""
    authority = Authority(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("server"))
    context.load_verify_locations(authority.file)
    context.verify_mode = ssl.CERT_REQUIRED
    store.socket = context.wrap_socket(store.socket, server_side=True)
    cert, key = map(str, authority.issue("client", host="client"))
    return {
        "url": f"https://localhost:{store.server_port}",
        "ca_file": str(authority.file),
        "cert_file": cert,
        "key_file": key,
    }


def test_client_handler_and_command_line_support_mutual_tls(mutual, run):
    with Client(**mutual) as client:
        assert client.labels() == []
    handler = LokiHandler(labels={"app": "a"}, **mutual)
    handler.emit(logging.makeLogRecord({"msg": "x", "name": "a"}))
    handler.close()
    status, _, err = run(
        "labels",
        f"--addr={mutual['url']}",
        f"--ca-cert={mutual['ca_file']}",
        f"--cert={mutual['cert_file']}",
        f"--key={mutual['key_file']}",
    )

    assert handler.counts.sent == 1
    assert status == 0, err


@pytest.mark.parametrize(
    ("scheme", "trusts", "advice"),
    [
        ("https", False, "--ca-cert names"),
        ("https", True, "add --cert and --key"),
        ("http", False, "use https://"),
    ],
)
def test_hint_after_a_tls_failure_names_the_option(mutual, run, scheme, trusts, advice):
    options = [f"--ca-cert={mutual['ca_file']}"] if trusts else []
    url = mutual["url"].replace("https", scheme)

    status, _, err = run("labels", f"--addr={url}", *options)

    assert (status, advice in err) == (1, True), err


def test_mutual_tls_fails_without_a_client_certificate(mutual):
    del mutual["cert_file"], mutual["key_file"]

    with Client(**mutual, retries_max=0) as client, pytest.raises(RequestFailed):
        client.labels()


def test_a_key_without_its_certificate_is_refused():
    with pytest.raises(ValueError, match="without its certificate"):
        Client(key_file="x")
