"""The interface of a listener for another protocol, beside the HTTP API."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from loki_py.api.backends import DistributorBackend, QuerierBackend
from loki_py.api.context import ApiContext
from loki_py.base.runtime.lifecycle import ReadinessCheck, Service
from loki_py.config.certificates import ServerCertificates
from loki_py.config.schema import Config


@dataclass(frozen=True, slots=True)
class ListenerContext:
    """The dependencies that are available to a listener.

    Attributes:
        api: admits callers, with the same tokens and tenants as HTTP.
        certificates: the HTTP server's; None without TLS.
        querier, pushes: None if the process does not run that component.
    """

    config: Config
    api: ApiContext
    certificates: ServerCertificates | None
    querier: QuerierBackend | None
    pushes: DistributorBackend | None


class Listening(NamedTuple):
    """A built listener. It starts after the components and stops before them.

    Attributes:
        check: returns the reason if it has started but accepts no connections.
    """

    service: Service
    check: ReadinessCheck = lambda: None


@dataclass(frozen=True, slots=True)
class Listener:
    """A kind of listener; `app.listeners.LISTENERS` lists them all.

    Attributes:
        name: the name of its service.
        address_key: the setting with its address. A warning is logged at startup if
            other machines can reach that address while security is off.
        build: returns None if it is turned off, or the process has nothing to serve.
    """

    name: str
    address_key: str
    build: Callable[[ListenerContext], Listening | None]
