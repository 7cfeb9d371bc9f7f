"""Alertmanager discovery by SRV records, against a local test DNS server."""

import socket
import threading
from contextlib import contextmanager

import dns.message
import dns.rcode
import dns.resolver
import dns.rrset
import pytest

from loki_py.ruler.receivers import srv_hosts

NAME = "_http._tcp.alerts.example."


@contextmanager
def name_server(monkeypatch, records):
    """Answer DNS queries for NAME on a loopback port."""

    def serve():
        while len(data := server.recvfrom(512)) and data[0]:
            query = dns.message.from_wire(data[0])
            response = dns.message.make_response(query)
            if query.question[0].name.to_text() == NAME:
                response.answer = [dns.rrset.from_text(NAME, 60, "IN", "SRV", *records)]
            else:
                response.set_rcode(dns.rcode.NXDOMAIN)
            server.sendto(response.to_wire(), data[1])

    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        thread = threading.Thread(target=serve)
        thread.start()
        resolver = dns.resolver.Resolver(configure=False)
        resolver.nameservers, resolver.port = ["127.0.0.1"], server.getsockname()[1]
        monkeypatch.setattr(dns.resolver, "default_resolver", resolver)
        yield
        server.sendto(b"", server.getsockname())
        thread.join()


def test_hosts_and_ports_of_a_service_are_found(monkeypatch):
    records = ["0 10 9094 b.alerts.example.", "0 10 9093 a.alerts.example."]
    with name_server(monkeypatch, records):
        found = srv_hosts(NAME.rstrip("."))

        with pytest.raises(OSError, match="other"):
            srv_hosts("_http._tcp.other.example")

    assert found == [("a.alerts.example", 9093), ("b.alerts.example", 9094)]
