"""Find misconfiguration in the reports that processes publish. Pure.

`processes` are the healthy entries of the ring of all processes. Those of earlier
releases have no report, and are left out.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

import msgspec

from loki_py.model.problems import listed
from loki_py.ring.desc import InstanceDesc, Report

TENANCY_KEYS = ("auth_enabled", "tenants_enabled", "no_auth_tenant")
"""If these differ, a query may read another tenant than the one that a push wrote."""

TOKENS_KEY = "security.enabled"

MEMBER_PROOFS = "member-proofs"
"""In `InstanceDesc.reads`, if the process proves its calls while tokens are on."""


class Misconfiguration(msgspec.Struct, frozen=True):
    """A failed check.

    Attributes:
        kind: "cluster" means that another cluster uses the same store.
        subject: the instance with a wrong store, name or address; or a setting's key.
        message: names the processes, the setting and the remedy.
    """

    kind: Literal["store", "cluster", "name", "address", "setting"]
    subject: str
    message: str


class Reporting(NamedTuple):
    """A running process, with its instance id and its report."""

    name: str
    desc: InstanceDesc
    report: Report


def current(processes: Sequence[InstanceDesc]) -> list[tuple[str, InstanceDesc]]:
    """Return instance id and entry of each process that no restart has replaced."""
    named = [(each.instance_id.rpartition("~")[0], each) for each in processes]
    by_start = sorted(named, key=lambda pair: pair[1].started_ns)
    newest = dict(by_start)
    return [
        (name, each)
        for name, each in named
        if each is newest[name] or each.heartbeat_ns > newest[name].started_ns
    ]


def reporting(processes: Sequence[InstanceDesc]) -> list[Reporting]:
    """Return the `current` processes that have a report."""
    found = current(processes)
    return [Reporting(name, each, each.report) for name, each in found if each.report]


def corrected_by(own: InstanceDesc, processes: Sequence[InstanceDesc]) -> set[str]:
    """Return the ids of misconfigured processes that the start of `own` replaced."""
    name = own.instance_id.rpartition("~")[0]
    settings = own.report.settings if own.report else {}
    return {
        each.instance_id
        for each in processes
        if each.instance_id.rpartition("~")[0] == name
        and max(each.started_ns, each.heartbeat_ns) < own.started_ns
        and (report := each.report) is not None
        and (
            report.store_refusal
            or report.foreign_mark
            or any(settings.get(k, v) != v for k, v in report.settings.items())
        )
    }


def older_writers_count(processes: Sequence[InstanceDesc], own: InstanceDesc) -> int:
    """Count the ingesters that have the cluster's store, and started before `own`."""
    return sum(
        bool(desc.disk_id) and not report.store_refusal
        for _, desc, report in reporting(processes)
        if desc.started_ns < own.started_ns
    )


def some_cannot_prove(processes: Sequence[InstanceDesc]) -> bool:
    """Return whether a member calls without a proof, as during a rollout."""
    return any(
        MEMBER_PROOFS not in desc.reads or report.settings.get(TOKENS_KEY) != "true"
        for _, desc, report in reporting(processes)
    )


def misconfigurations(
    processes: Sequence[InstanceDesc], ingesters: Mapping[str, InstanceDesc]
) -> tuple[Misconfiguration, ...]:
    running = reporting(processes)
    of_members = *_stores(running), *_names(running), *_addresses(running, ingesters)
    return (*of_members, *_settings(running))


def security_differences(processes: Sequence[InstanceDesc]) -> list[Misconfiguration]:
    """Return the differences in `Report.security`, also those of a running rollout."""
    found = []
    for key, by_value in _differing(reporting(processes), lambda each: each.security):
        groups = " | ".join(sorted(map(listed, by_value.values())))
        text = (
            f"{key} differs between these groups of members: {groups}. What was "
            "revoked on one may be valid on another. Give all the same settings "
            "and files"
        )
        found.append(Misconfiguration("setting", key, text))
    return found


def warnings_of(found: Sequence[Misconfiguration]) -> tuple[str, ...]:
    """Return the warnings that responses must have."""
    warnings = []
    for each in found:
        if each.kind == "cluster":
            warnings.append(f"entries may be missing: {each.message}")
        elif each.kind == "setting" and each.subject in TENANCY_KEYS:
            warnings.append(
                f"entries may be stored under another tenant: {each.message}"
            )
    return tuple(warnings)


def _stores(running: Sequence[Reporting]) -> Iterator[Misconfiguration]:
    for name, _, report in running:
        if report.store_refusal:
            yield Misconfiguration("store", name, report.store_refusal)
        elif report.foreign_mark:
            yield Misconfiguration(
                "cluster",
                name,
                f"another cluster has written {report.foreign_mark} to the store of "
                f"{name}, and its unflushed entries are not queried here. Give all "
                "members the same common.ring.kvstore, or each cluster its own "
                "common.storage.prefix",
            )


def _names(running: Sequence[Reporting]) -> Iterator[Misconfiguration]:
    addresses: dict[str, list[str]] = {}
    for name, desc, _ in running:
        if desc.disk_id:
            addresses.setdefault(name, []).append(desc.address)
    for name, own in sorted(addresses.items()):
        if len({*own}) > 1:
            yield Misconfiguration(
                "name",
                name,
                f"the ingesters at {listed(own)} are all called {name}, and only the "
                "newest serves. Give each its own common.instance_id",
            )


def _addresses(
    running: Sequence[Reporting], ingesters: Mapping[str, InstanceDesc]
) -> Iterator[Misconfiguration]:
    errors: dict[str, dict[str, str]] = {}
    for name, _, report in running:
        for probe in report.failed_probes:
            ingester = ingesters.get(probe.instance_id)
            if ingester is not None and ingester.started_ns == probe.started_ns:
                errors.setdefault(probe.instance_id, {})[name] = probe.error
    for name, by_caller in sorted(errors.items()):
        yield Misconfiguration(
            "address",
            name,
            f"ingester {name} runs, but {listed([*by_caller])} cannot call it at "
            f"{ingesters[name].address} ({min(by_caller.values())}). Check its "
            "common.instance_addr and server.grpc_listen_address, the firewall, and "
            "gRPC's TLS settings on both sides",
        )


def _settings(running: Sequence[Reporting]) -> Iterator[Misconfiguration]:
    for key, by_value in _differing(running, lambda each: each.settings):
        values = (f"{v} on {listed(own)}" for v, own in sorted(by_value.items()))
        yield Misconfiguration(
            "setting",
            key,
            f"{key} is {', but '.join(values)}. Restart them with the same value",
        )


def _differing(
    running: Sequence[Reporting], values_of: Callable[[Report], Mapping[str, str]]
) -> list[tuple[str, dict[str, list[str]]]]:
    """Return each key that has several values, with the processes that have each."""
    names: dict[str, dict[str, list[str]]] = {}
    for name, _, report in running:
        for key, value in values_of(report).items():
            names.setdefault(key, {}).setdefault(value, []).append(name)
    return [(key, own) for key, own in sorted(names.items()) if len(own) > 1]
