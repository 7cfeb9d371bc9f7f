"""Combine the rings and the answers of all processes into one status. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

import msgspec

from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.status.members import ListedMember
from loki_py.cluster.status.ring_status import UNKNOWN_RELEASE, ClusterStatus
from loki_py.config.units import print_duration
from loki_py.holders.affected import Affected
from loki_py.holders.repairs import WAY_BACK
from loki_py.model.losses import Loss
from loki_py.model.problems import KINDS, NAMES_MAX, Kind, Problem, in_order, listed
from loki_py.model.process_status import CompactorStatus, DiskUsage, ProcessStatus
from loki_py.model.tenant_loads import near_limits
from loki_py.ring.lookup import quorum_of


class Answers(NamedTuple):
    """What the processes said, by `ProcessStatus.key`.

    Attributes:
        errors: why a process that should have responded did not.
    """

    statuses: Mapping[str, ProcessStatus]
    errors: Mapping[str, str]


class Member(msgspec.Struct, frozen=True):
    """One process; the fields are those of the API.

    Attributes:
        state: `ready`, `not ready`, `starting`, `stopping`, `no response`, `down`, or
            `unknown` if it cannot be asked.
        target: empty if it did not respond, like the fields after `share`.
        share: see `ListedMember`.
    """

    name: str
    state: str
    target: str
    version: str
    address: str
    zone: str
    share: float | None
    disks: tuple[DiskUsage, ...]
    unflushed_age_s: int | None
    compactor: CompactorStatus | None


class Part(msgspec.Struct, frozen=True):
    """A line of the summary, about etcd for example."""

    name: str
    state: Literal["ok", "problem", "unused", "unknown"]
    detail: str


class ListedLoss(msgspec.Struct, frozen=True):
    """A known loss; the fields are those of the API. `tenant` is empty if unknown."""

    id: str
    tenant: str
    message: str
    remedy: str


class Overview(msgspec.Struct, frozen=True):
    """The response of `/status`; `affected` is None if no query fails."""

    healthy: bool
    problems: list[Problem]
    members: list[Member]
    parts: list[Part]
    cluster: ClusterStatus
    affected: Affected | None
    losses: list[ListedLoss]


def overview_of(
    cluster: ClusterStatus,
    members: Sequence[ListedMember],
    answers: Answers,
    affected: Affected | None,
) -> Overview:
    shown = [_member_of(each, answers) for each in members]
    statuses = [(m.name, s) for m in members if (s := answers.statuses.get(m.key))]
    problems = cluster.problems()
    # Name one cause for a member's absence.
    explained = {name for each in problems for name in each.members}
    absent = [each for each in members if each.name not in explained]
    problems += _absences(absent, answers, cluster)
    problems += _reported(statuses, cluster)
    if near := near_limits(status.limit_ratios for _, status in statuses):
        more = [f"and {len(near) - NAMES_MAX} more"] * (len(near) > NAMES_MAX)
        problems.append(Problem.of(Kind.LIMIT_NEAR, "; ".join(near[:NAMES_MAX] + more)))
    kinds = {each.kind for each in problems}
    parts = _parts_of(cluster, shown, [status for _, status in statuses], kinds)
    problems = in_order(_with_effect(problems, affected))
    known = [Loss(each.id, each.warning, WAY_BACK) for each in cluster.losses]
    losses = [ListedLoss(each.id, "", each.cause, each.remedy) for each in known]
    reported = dict.fromkeys(each for _, status in statuses for each in status.losses)
    losses += (ListedLoss(e.id, e.tenant, e.message, e.remedy) for e in reported)
    return Overview(not problems, problems, shown, parts, cluster, affected, losses)


def _with_effect(problems: list[Problem], affected: Affected | None) -> list[Problem]:
    """Say whose queries fail, in the last problem about absent ingesters."""
    missing = [each for each in problems if each.kind == Kind.INGESTERS_MISSING.key]
    if affected and not missing:  # their absence has a known cause
        missing = [p for p in problems if not {*p.members}.isdisjoint(affected.absent)]
    if not missing:
        return problems
    message = f"{missing[-1].message} {affected or 'Queries are complete.'}"
    last = msgspec.structs.replace(missing[-1], message=message)
    return [last if each is missing[-1] else each for each in problems]


def _member_of(member: ListedMember, answers: Answers) -> Member:
    desc, status = member.desc, answers.statuses.get(member.key)
    state: str = member.presence
    if status is not None:
        state = "not ready" if Kind.MEMBER_NOT_READY.key in status.problems else "ready"
    elif state == "running":
        state = "no response" if member.key in answers.errors else "unknown"
    status = status or ProcessStatus(member.key, "")
    return Member(
        member.name,
        state,
        status.target,
        desc.release or UNKNOWN_RELEASE,
        "" if member.share is None else desc.address,
        desc.zone,
        member.share,
        status.disks,
        status.unflushed_age_s,
        status.compactor,
    )


def _absences(
    members: Sequence[ListedMember], answers: Answers, cluster: ClusterStatus
) -> Iterator[Problem]:
    """Yield problems for members that do not respond, but still have heartbeats."""
    ingesters: dict[str, str] = {}
    others: dict[str, str] = {}
    for each in members:
        is_expected = each.desc.disk_id or each.key in answers.errors
        if each.key in answers.statuses or not is_expected:
            continue  # without an ingester, a process may have nowhere to relay to
        if each.presence in {"starting", "stopping"}:
            text = f"{each.name} is {each.presence}"
            yield Problem.of(Kind.MEMBER_NOT_READY, text, [each.name])
        elif each.key in answers.errors:
            (ingesters if each.share else others)[each.name] = answers.errors[each.key]
    title = f"{Kind.MEMBER_SILENT.title} from"
    if ingesters:
        effect = cluster.effect_of_absence([*ingesters, *cluster.missing])
        yield _problem_of(Kind.INGESTERS_MISSING, title, ingesters, effect)
    if others:
        yield _problem_of(Kind.MEMBER_SILENT, title, others)


def _reported(
    statuses: Sequence[tuple[str, ProcessStatus]], cluster: ClusterStatus
) -> Iterator[Problem]:
    """Yield one problem for each kind that any process reports about itself."""
    texts: dict[str, dict[str, str]] = {}
    for name, status in statuses:
        for kind, text in status.problems.items():
            texts.setdefault(kind, {})[name] = text
    for each in cluster.misconfigurations:  # that is why it is not ready
        texts.get(Kind.MEMBER_NOT_READY.key, {}).pop(each.subject, None)
    for kind, by_name in texts.items():
        if by_name and kind in KINDS:  # a newer release may have more kinds
            yield _problem_of(KINDS[kind], f"{KINDS[kind].title} on", by_name)


def _problem_of(
    kind: Kind, title: str, texts: Mapping[str, str], effect: str = ""
) -> Problem:
    """Return one problem of several members; the title is followed by their names."""
    names = sorted(texts)
    text = texts[names[0]]
    if len(set(texts.values())) > 1:
        text = f"for example, {names[0]}: {text}"
    return Problem.of(kind, text + effect, names, title=f"{title} {listed(names)}")


_KINDS_OF_PART = {
    "replication": (Kind.INGESTERS_MISSING, Kind.TOO_FEW_INGESTERS, Kind.POSSIBLE_LOSS),
    "etcd": (Kind.ETCD_UNREACHABLE, Kind.ETCD_UNWRITABLE, Kind.ETCD_SERVER_DOWN),
    "bucket": (Kind.BUCKET_FAILS, Kind.FLUSH_FAILS, Kind.OBJECTS_VANISHED),
    "cache": (Kind.CACHE_FAILS,),
    "unflushed": (Kind.FLUSH_FAILS, Kind.FLUSH_OVERDUE),
    "compaction": (
        Kind.NO_COMPACTOR,
        Kind.COMPACTION_FAILS,
        Kind.COMPACTION_STALLED,
        Kind.OBJECTS_SET_ASIDE,
    ),
    "holds": (Kind.DELETION_HELD,),
    "repairs": (Kind.REPAIR,),
}


def _parts_of(
    cluster: ClusterStatus,
    members: Sequence[Member],
    statuses: Sequence[ProcessStatus],
    kinds: set[str],
) -> list[Part]:
    ingesters = [each for each in members if each.share]
    details = {
        "replication": _replication_of(cluster.replication_factor, ingesters),
        "etcd": cluster.etcd,
        "bucket": listed([*{each.bucket for each in statuses} - {""}]),
        "cache": listed([*{each.cache for each in statuses} - {""}]),
        "unflushed": _unflushed_of(ingesters),
        "compaction": _compaction_of([s.compactor for s in statuses if s.compactor]),
        "holds": "deletion is suspended" if Kind.DELETION_HELD.key in kinds else "none",
        "repairs": f"{len(cluster.repairs)} running" if cluster.repairs else "none",
    }
    is_complete = ingesters and len(statuses) == len(members)
    lacking: Literal["unused", "unknown"] = "unused" if is_complete else "unknown"
    return [
        Part(name, "problem", detail)
        if any(kind.key in kinds for kind in _KINDS_OF_PART[name])
        else Part(name, "ok" if detail else lacking, detail)
        for name, detail in details.items()
    ]


def _replication_of(factor: int, ingesters: Sequence[Member]) -> str:
    if not ingesters:
        return ""
    ready = f"{sum(each.state == 'ready' for each in ingesters)} of {len(ingesters)}"
    return f"factor {factor}, quorum {quorum_of(factor)}; {ready} ingesters are ready"


def _unflushed_of(ingesters: Sequence[Member]) -> str:
    ages_s = [m.unflushed_age_s for m in ingesters if m.unflushed_age_s is not None]
    if ages_s:
        return f"oldest {_age_of(max(ages_s))}"
    return "nothing" if any(each.target for each in ingesters) else ""


def _compaction_of(compactors: Sequence[CompactorStatus]) -> str:
    if not compactors:
        return ""
    ages_s = [c.last_round_age_s for c in compactors if c.last_round_age_s is not None]
    last = f"last round {_age_of(min(ages_s))} ago" if ages_s else "no round yet"
    return f"running; {last}" if any(c.is_running for c in compactors) else last


def _age_of(age_s: int) -> str:
    return print_duration(age_s * NS_PER_S)
