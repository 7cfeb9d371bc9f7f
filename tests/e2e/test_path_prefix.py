"""`server.http_path_prefix`: the API, tails, /docs and the web UI below a path."""

import json
import re
import time
from urllib.parse import quote, urljoin

import pytest
from harness import Api, Server
from websockets.sync.client import connect

PREFIX = "/loki"
"""The most common prefix. The API's own paths also start with `/loki`."""


@pytest.fixture(scope="module")
def api():
    with Server({"server.http_path_prefix": f"{PREFIX}/"}) as server:
        server.start()
        with Api(server.port) as api:
            api.server_port = server.port
            yield api


@pytest.mark.parametrize("base", [PREFIX, ""])
def test_push_query_and_tail_work_with_and_without_the_prefix(api, base):
    selector = f'{{base="x{base}"}}'
    stream = {"stream": {"base": f"x{base}"}, "values": [[str(time.time_ns()), "hi"]]}
    body, headers = (
        json.dumps({"streams": [stream]}),
        {"Content-Type": "application/json"},
    )

    pushed = api.request("POST", f"{base}/loki/api/v1/push", body=body, headers=headers)

    assert (pushed.status, api.get(f"{base}/ready").status) == (204, 200)
    assert '"hi"' in api.get(f"{base}/loki/api/v1/query_range", query=selector).text
    url = f"ws://127.0.0.1:{api.server_port}{base}/loki/api/v1/tail"
    with connect(f"{url}?query={quote(selector)}", proxy=None) as tail:
        assert json.loads(tail.recv(30))["streams"][0]["values"][0][1] == "hi"


@pytest.mark.parametrize("page", ["/", "/docs"])
def test_pages_load_their_files_from_below_the_prefix(api, page):
    html = api.get(PREFIX + page).text
    files = re.findall(r'(?:src|href)="([^"]+\.(?:js|css))"', html)

    assert files
    for path in (urljoin(PREFIX + page, each) for each in files):
        assert path.startswith(f"{PREFIX}/")
        assert api.get(path).status == 200


def test_redirects_and_the_openapi_server_url_include_the_prefix(api):
    assert api.get(PREFIX, a="b").headers["location"] == f"{PREFIX}/?a=b"
    assert api.get(f"{PREFIX}/a/../config").headers["location"] == f"{PREFIX}/config"
    assert json.loads(api.get(f"{PREFIX}/openapi.json").text)["servers"] == [
        {"url": PREFIX}
    ]
