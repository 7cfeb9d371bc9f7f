"""List the names that the program defines and the user docs show.

    .venv/bin/python tests/public_names.py

writes them to `public_names.txt`. Run it for a release: they are its promise.
"""

import asyncio
import inspect
import re
import tempfile
from pathlib import Path
from typing import get_args
from unittest.mock import patch

import httpx
import typer
import yaml
from pydantic import BaseModel

from loki_py import client, errors
from loki_py.app import routes, wiring
from loki_py.app.targets import TARGETS
from loki_py.base.runtime.logs import LogLevel
from loki_py.base.runtime.metrics import TenantCounters
from loki_py.cli.main import command_line
from loki_py.config.loader import known_keys, parse_config
from loki_py.config.schema import Config

PROMISED = Path(__file__).with_suffix(".txt")
ROOT = Path(__file__).parents[1]
CHART_VALUES = ROOT / "helm" / "loki-py" / "values.yaml"
USER_PAGES = (
    "README.md",
    "helm/loki-py/README.md",
    "helm/loki-py/values.yaml",
    *(
        f"docs/{folder}/*.md"
        for folder in ("start", "send", "query", "operate", "reference")
    ),
)
SUFFIXES = {"counter": "_total", "info": "_info"}

# Together, these configurations register every metric.
SINGLE_PROCESS = ("syslog.udp_listen_port=1514", "server.workers=1")
AZURE = (
    (
        "common.storage.azure.connection_string="
        "AccountName=a;AccountKey=aw==;BlobEndpoint=http://127.0.0.1:1/a"
    ),
)
GCS = (
    "common.storage.gcs.bucket_name=b",
    "common.storage.gcs.endpoint=http://127.0.0.1:1",
    (
        """common.storage.gcs.service_account='{"disable_oauth": true, """
        """"client_email": "", "private_key": "", "private_key_id": ""}'"""
    ),
)
CLUSTERED = (
    "common.ring.kvstore.store=etcd",
    "common.ring.kvstore.etcd.endpoints=[127.0.0.1:1]",
    "common.storage.s3.bucketnames=b",
    "common.storage.s3.endpoint=http://127.0.0.1:1",
    "common.storage.s3.region=r",
    "chunk_store_config.chunk_cache_config.memcached_client.addresses=127.0.0.1:1",
    "security.enabled=true",
    "security.jwt.jwks_file=keys.json",
    "security.jwt.audience=a",
    "common.ring.kvstore.etcd.tls_ca_path=ca.pem",
    "pattern_ingester.enabled=true",
    "feeder.sources=[{bucket: logs}]",
)
ALL_ROUTES = (
    "lake.enabled=true",
    "feeder.sources=[{bucket: logs}]",
)
PUBLIC_MEMBER = re.compile(r"[^_].*|__(init|new|len|a?(enter|exit|iter|next))__")


def wired(folder, *assignments):
    config = parse_config(
        "", assignments=[f"common.path_prefix={folder}", *assignments]
    )
    return wiring.wire(config, LogLevel())


def metrics_of(folder):
    """Return a mapping from each metric name to its (type, labels, help text)."""
    registries = []
    for assignments in (SINGLE_PROCESS, CLUSTERED, AZURE, GCS):
        registries.append(wiring.new_registry("0"))
        with patch.object(wiring, "new_registry", return_value=registries[-1]):
            wired(folder, *assignments)
    collectors = [c for registry in registries for c in registry._collector_to_names]
    of_tenants = {
        name: ("counter", each.labels, text)
        for each in collectors
        if isinstance(each, TenantCounters)
        for name, text in each.texts.items()
    }
    return of_tenants | {
        each._name + SUFFIXES.get(each._type, ""): (
            each._type,
            tuple(each._labelnames),
            each._documentation,
        )
        for collector in collectors
        for each in [getattr(collector, "metric", collector)]
        if hasattr(each, "_labelnames")
    }


def described_paths(folder, *assignments):
    """Return the paths of the OpenAPI description."""
    transport = httpx.ASGITransport(wired(folder, *assignments).app)

    async def get():
        async with httpx.AsyncClient(transport=transport, base_url="http://t") as http:
            return (await http.get("/openapi.json")).json()["paths"]

    return asyncio.run(get())


def route_names(folder):
    """Yield the routes with their parameters, also those that OpenAPI leaves out."""
    for path, methods in described_paths(folder, *ALL_ROUTES).items():
        for method, operation in methods.items():
            yield (route := f"{method.upper()} {path}")
            parameters = operation.get("parameters", ())
            yield from (f"{route} {each['name']}" for each in parameters)
    for routers in routes.ROUTERS.values():
        for route in (route for each in routers for route in each.routes):
            yield from (f"{method} {route.path_format}" for method in route.methods)


def command_names(command, name="loki-py"):
    yield name
    for each in command.params:
        options = (*each.opts, *each.secondary_opts)
        yield from (f"{name} {option}" for option in options if option[0] == "-")
        yield from [f"{name} ${each.envvar}"] if each.envvar else []
    for word, below in getattr(command, "commands", {}).items():
        yield from command_names(below, f"{name} {word}")


def key_names(kind, prefix=""):
    """Yield the keys of a section, also of the items of its lists and maps."""
    for argument in get_args(kind):
        yield from key_names(argument, prefix)
    if inspect.isclass(kind) and issubclass(kind, BaseModel):
        for name, field in kind.model_fields.items():
            if not field.exclude:
                yield (key := f"{prefix}{field.alias or name}")
                yield from key_names(field.annotation, f"{key}.")


def value_names(values, prefix=""):
    for key, value in values.items() if isinstance(values, dict) else ():
        yield f"{prefix}{key}"
        yield from value_names(value, f"{prefix}{key}.")


def class_names(name, kind):
    """Yield a class, its bases, its attributes and the arguments of its methods."""
    yield name
    ours = [each for each in kind.__mro__ if each.__module__.startswith("loki_py.")]
    yield from (f"{name} is a {each.__name__}" for each in ours[1:])
    for each in ours:
        assigned = re.findall(r"self\.(\w+)(?::.+)? = ", inspect.getsource(each))
        for member in (*vars(each), *assigned):
            value = getattr(kind, member, None)
            is_method = inspect.isfunction(value) or inspect.ismethod(value)
            if PUBLIC_MEMBER.fullmatch(member):
                yield f"{name}.{member}"
                arguments = argument_names(value) if is_method else ()
                yield from (f"{name}.{member}({each})" for each in arguments)


def argument_names(function):
    """Yield each way to pass an argument: by name, by position, or not at all."""
    for at, each in enumerate(inspect.signature(function).parameters.values()):
        if each.name != "self" and not each.name.startswith("_"):
            yield each.name
            if each.kind is each.POSITIONAL_OR_KEYWORD:
                yield f"{each.name} at {at}"
            if each.default is not each.empty:
                yield f"{each.name} is optional"


def python_names():
    for name in client.__all__:
        yield from class_names(f"client.{name}", getattr(client, name))
    for name, kind in inspect.getmembers(errors, inspect.isclass):
        yield from class_names(f"errors.{name}", kind)


def public_names(folder):
    metrics = metrics_of(folder)
    labels = (f"{name} {label}" for name in metrics for label in metrics[name][1])
    kinds = {
        "chart": value_names(yaml.safe_load(CHART_VALUES.read_text())),
        "command": command_names(typer.main.get_command(command_line())),
        "key": [*known_keys(), *key_names(Config)],
        "metric": [*metrics, *labels],
        "python": python_names(),
        "route": route_names(folder),
        "target": TARGETS,
    }
    return {f"{kind} {name}" for kind, names in kinds.items() for name in names}


def words_of(name):
    """Return the words of a page that shows a name: a method and its argument, say."""
    kind, *words = re.split(r"[ ()$]+", name.rstrip(")"))
    if kind in {"chart", "key"}:
        return words[0].split(".")
    if kind != "python":
        return words
    # In "client.Client.query(limit at 2)", these are "Client", "query" and "limit".
    path, *others = words
    others = others[:1] if "(" in name else others[2:]  # else "is a <base class>"
    return [
        word for word in (*path.split(".")[1:], *others) if not word.startswith("__")
    ]


def shown_names(names, root):
    """Return the names whose words are all on one page of the user docs."""
    texts = [path.read_text() for pages in USER_PAGES for path in root.glob(pages)]
    patterns = r"[\w./{}-]*[\w}]|/", r"\w+"
    pages = [
        {word for each in patterns for word in re.findall(each, text)} for text in texts
    ]
    return {
        name for name in names if any(page.issuperset(words_of(name)) for page in pages)
    }


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        shown = sorted(shown_names(public_names(directory), ROOT))
    PROMISED.write_text("".join(f"{name}\n" for name in shown))
