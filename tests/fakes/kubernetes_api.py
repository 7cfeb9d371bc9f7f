"""The part of the Kubernetes API that a stopping ingester uses: StatefulSet scale."""

import json
import re
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from fakes.certificates import Authority

TOKEN = "token-of-the-pod"
PATH = re.compile(r"/apis/apps/v1/namespaces/obs/statefulsets/([^/]+)/scale")


class KubernetesApi:
    """A fake API server with TLS; writes a pod's service account files to `folder`.

    Attributes:
        replicas: the replica count of each StatefulSet; unlisted names get a 404.
        failures: HTTP error statuses to return for the next requests.
    """

    def __init__(self, folder, **replicas):
        self.folder, self.replicas, self.failures = folder, replicas, []
        folder.mkdir()
        authority = Authority(folder)
        authority.file.rename(folder / "ca.crt")
        (folder / "token").write_text(TOKEN)
        (folder / "namespace").write_text("obs")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*authority.issue("api"))
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _Handler)
        self._server.api = self
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True)

    @property
    def environment(self):
        return {
            "KUBERNETES_SERVICE_HOST": "localhost",
            "KUBERNETES_SERVICE_PORT": str(self._server.server_port),
        }

    def __enter__(self):
        threading.Thread(target=self._server.serve_forever, args=(0.01,)).start()
        return self

    def __exit__(self, *_):
        self._server.shutdown()
        self._server.server_close()


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        api, match = self.server.api, PATH.fullmatch(self.path)
        if api.failures:
            self.send_error(api.failures.pop(0))
        elif self.headers["Authorization"] != f"Bearer {TOKEN}":
            self.send_error(401)
        elif not match or match[1] not in api.replicas:
            self.send_error(404)
        else:
            count = api.replicas[match[1]]
            self.send_response(200)
            self.end_headers()
            spec = {"replicas": count} if count else {}
            self.wfile.write(json.dumps({"kind": "Scale", "spec": spec}).encode())

    def log_message(self, *_):
        pass
