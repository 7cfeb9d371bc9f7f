"""Build our Dockerfile, and stand-ins for the images that come from a registry.

LOKI_PY_IMAGES may name an archive of `docker save`; its images need no stand-ins.
"""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from containers.base_systems import PACKAGES, download_wheels, system_archive
from fakes.waiting import until

PACKAGES_PORT = "8000"
PACKAGES_URL = f"http://127.0.0.1:{PACKAGES_PORT}"
LOCAL_PACKAGES = f"""
ENV PIP_INDEX_URL={PACKAGES_URL}/wheels
RUN . /etc/os-release && rm -f /etc/apt/sources.list.d/* && \
    echo "deb [trusted=yes] {PACKAGES_URL}/$VERSION_CODENAME ./" > /etc/apt/sources.list
"""
PATH = "/usr/local/bin:/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin"
SERVERS = "bookworm", ("curl", "memcached"), ("nginx", "seaweedfs")
NGINX = """
RUN mkdir -p /etc/nginx/conf.d /usr/local/var/tmp/nginx /usr/local/var/run/nginx && \
    echo 'user nobody nogroup; error_log stderr; events {} \
        http { include /etc/nginx/conf.d/*.conf; }' > /usr/local/etc/nginx/nginx.conf
CMD ["nginx", "-g", "daemon off;"]
"""
STAND_INS = {
    "debian": "",
    "etcd": f"{LOCAL_PACKAGES}RUN apt-get update && apt-get install --yes etcd-server",
    "memcached": """
USER memcache
ENTRYPOINT ["sh", "-c", "[ $1 != memcached ] || shift; exec memcached $@", "-"]
""",
    "nginx": NGINX,
    "nginx-unprivileged": NGINX,
    "seaweedfs": 'ENV GODEBUG=fips140=on\nENTRYPOINT ["weed"]',
}
"""What turns the system `SERVERS` into each image, by the last part of its name."""


class Images:
    def __init__(self, stack, engine):
        self._engine = engine
        self._bases = set()
        PACKAGES.mkdir(parents=True, exist_ok=True)
        serve = "-m", "http.server", "--bind=127.0.0.1", f"--directory={PACKAGES}"
        server = subprocess.Popen(
            [*engine.sandbox.network_of(), sys.executable, *serve, PACKAGES_PORT],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        stack.enter_context(server)
        stack.callback(server.kill)
        until(lambda: engine.beside("curl", PACKAGES_URL).returncode == 0)
        if archive := os.environ.get("LOKI_PY_IMAGES"):
            engine("load", "--input", archive)

    def build_store(self, tag, checkout, extras=""):
        """Build the Dockerfile of a checkout as it is; return the tag."""
        text = (checkout / "Dockerfile").read_text()
        base, version, suite = re.search(r"=(python:(.+)-slim-(.+))", text).groups()
        download_wheels(checkout / "requirements.lock", version)
        if extras:
            download_wheels(checkout / "requirements-extras.lock", version)
        archive = system_archive(suite, ["tzdata"], [f"python={version}", "pip"])
        self._import(base, archive)
        self._use_local_packages(base)
        self._build(tag, checkout, f"--build-arg=EXTRAS={extras}")
        return tag

    def build_inline(self, tag, dockerfile):
        """Build a Dockerfile that copies nothing, and is based on Debian."""
        base = dockerfile.split()[1]
        self.provide(base)
        self._use_local_packages(base)
        self._build_text(tag, dockerfile)

    def provide(self, name):
        """Make a stand-in for another project's image, unless the engine has it."""
        self._import("servers", system_archive(*SERVERS))
        if not self._has(name):
            steps = STAND_INS[name.rpartition("/")[2].partition(":")[0]]
            self._build_text(name, f"FROM servers\n{steps}")

    def _has(self, name):
        return self._engine.attempt("image", "inspect", name).returncode == 0

    def _import(self, name, archive):
        if not self._has(name):
            changes = f"--change=ENV PATH={PATH}", "--change=ENV LANG=C.UTF-8"
            self._engine("import", *changes, archive, name)

    def _use_local_packages(self, base):
        if base not in self._bases:
            self._build_text(base, f"FROM {base}{LOCAL_PACKAGES}")
            self._bases.add(base)

    def _build_text(self, tag, dockerfile):
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "Dockerfile").write_text(dockerfile)
            self._build(tag, folder)

    def _build(self, tag, folder, *options):
        # The host's network is that of the sandbox.
        self._engine("build", "--network=host", f"--tag={tag}", *options, folder)
