"""Ask all processes for their status, refusals or tenants, or put a survey to them.

A single process uses the same code, with itself as the only member. Used on one event
loop.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec

from loki_py.base.encoding.typed_json import decoder_of
from loki_py.cluster.protocols import WithWarnings
from loki_py.cluster.status.calls import OwnProcess, StatusCalls
from loki_py.cluster.status.members import ListedMember
from loki_py.cluster.status.overview import Answers, Overview, overview_of
from loki_py.cluster.status.ring_status import ClusterStatus
from loki_py.cluster.status.surveys import CALL_S_MAX, Ask, Surveys, Topic
from loki_py.cluster.status.tenants import TenantIngester, TenantsStatus
from loki_py.errors import LokiError
from loki_py.model.problems import listed
from loki_py.model.refusals import Refusal, summed
from loki_py.wire import messages as wire

SURVEY_MARGIN_S = 1.0
"""An ingester may take this much longer than the processes that answer through it."""

_NOT_RELAYED = "it has not reported to any ingester that responds"


class Surveyed[A](NamedTuple):
    """The outcome of a survey.

    Attributes:
        answers: of the processes that the topic concerns.
        errors: of those that have failed to answer.
        silent: those that have not responded, whether or not it concerns them.
    """

    answers: list[A]
    errors: list[str]
    silent: list[ListedMember]

    def warnings(self, consequence: str) -> list[str]:
        absent = [each.name for each in self.silent]
        return [*self.errors, *_warnings_of(absent, consequence)]


@dataclass(frozen=True, slots=True)
class StatusService:
    """The backend of the status routes.

    Attributes:
        calls: has the statuses that were relayed to this process.
        own_member: stands for this process while the rings do not list it.
        accept_loss: ends the known loss with this id; may raise LokiError.
        ask, of_tenants: None in a single process.
    """

    own: OwnProcess
    calls: StatusCalls
    own_member: ListedMember
    accept_loss: Callable[[str], Awaitable[None]]
    surveys: Surveys
    listed_members: Callable[[], Sequence[ListedMember]] = tuple
    cluster_status: Callable[[], ClusterStatus] = ClusterStatus
    ask: Ask | None = None
    of_tenants: TenantsStatus | None = None

    async def overview(self) -> Overview:
        members = self._members()
        answers = await self._answers(members, wire.StatusRequest())
        affected = None
        if self.of_tenants is not None:
            affected = await self.of_tenants.affected(answers.errors)
        return overview_of(self.cluster_status(), members, answers, affected)

    async def ingesters_of(self, tenant: str) -> list[TenantIngester]:
        """Return a tenant's current ingesters; none in a single process."""
        if self.of_tenants is None:
            return []
        answers = await self._answers(self._members(), wire.StatusRequest())
        return await self.of_tenants.ingesters_of(tenant, answers.errors)

    async def refusals(self, tenant: str | None) -> WithWarnings[list[Refusal]]:
        """Return the sums of a tenant's recent refusals; with None, of all tenants."""
        members = self._members()
        request = wire.StatusRequest(tenant or "", has_all_refusals=tenant is None)
        statuses = (await self._answers(members, request)).statuses
        found = summed(each for status in statuses.values() for each in status.refusals)
        absent = [each.name for each in members if each.key not in statuses]
        return WithWarnings(found, _warnings_of(absent, "refusals there are left out"))

    async def tenants(self) -> set[str]:
        """Return the tenants that have streams in the ingesters that respond."""
        request = wire.StatusRequest(has_tenants=True)
        responses, _ = await self._ask_all(
            self._members(), "Status", request, wire.StatusResponse
        )
        return {*self.own.tenants()}.union(*(r.tenants for r in responses.values()))

    async def release_streams(self, tenant: str, *, idle_ns: int) -> WithWarnings[int]:
        """Release idle streams; return the most that any one ingester has released."""
        members = self._members()
        request = wire.ReleaseStreamsRequest(tenant, idle_ns)
        responses, _ = await self._ask_all(
            members, "ReleaseStreams", request, wire.ReleaseStreamsResponse
        )
        counts = {key: each.count for key, each in responses.items()}
        counts[self.own_member.key] = self.own.release_streams(tenant, idle_ns=idle_ns)
        absent = [m.name for m in members if m.share and m.key not in counts]
        warnings = _warnings_of(absent, "streams there still count")
        return WithWarnings(max(counts.values()), warnings)

    async def survey[Q, A](self, topic: Topic[Q, A], question: Q) -> Surveyed[A]:
        """Return the answers of all processes, ours included."""
        members, body = self._members(), msgspec.Raw(msgspec.json.encode(question))
        request = wire.Question(topic.name, body, topic.seconds_max, self.surveys.key)
        seconds_max = topic.seconds_max + SURVEY_MARGIN_S
        own, (responses, _) = await asyncio.gather(
            self.surveys.answers_to(request),
            self._ask_all(members, "Survey", request, wire.Answers, seconds_max),
        )
        found = {a.key: a for each in (*responses.values(), own) for a in each.answers}
        names = {each.key: each.name for each in members}
        given = (each.body for each in found.values() if bytes(each.body) != b"null")
        return Surveyed(
            [decoder_of(topic.answer).decode(each) for each in given],
            [
                f"{names.get(k, k)}: {each.error}"
                for k, each in found.items()
                if each.error
            ],
            [each for each in members if each.key not in found],
        )

    def _members(self) -> Sequence[ListedMember]:
        members = self.listed_members()
        is_listed = any(each.key == self.own_member.key for each in members)
        return members if is_listed else [*members, self.own_member]

    async def _answers(
        self, members: Sequence[ListedMember], request: wire.StatusRequest
    ) -> Answers:
        responses, errors = await self._ask_all(
            members, "Status", request, wire.StatusResponse
        )
        responses[self.own_member.key] = self.calls.response_to(request)
        relayed = (each for own in responses.values() for each in own.relayed)
        oldest_first = sorted(relayed, key=lambda each: -each.age_ns)
        statuses = {each.status.key: each.status for each in oldest_first}
        statuses |= {key: each.own for key, each in responses.items()}
        if any(each.has_all_relayed for each in responses.values()):
            relaying = (m for m in members if m.share is None)
            errors |= {m.key: _NOT_RELAYED for m in relaying if m.key not in statuses}
        return Answers(statuses, errors)

    async def _ask_all[Header: msgspec.Struct](
        self,
        members: Sequence[ListedMember],
        method: str,
        request: Any,
        kind: type[Header],
        seconds_max: float = CALL_S_MAX,
    ) -> tuple[dict[str, Header], dict[str, str]]:
        """Call the other ingesters; return their responses and errors by key."""
        responses: dict[str, Header] = {}
        errors: dict[str, str] = {}

        async def ask_one(member: ListedMember) -> None:
            assert self.ask is not None
            try:
                response = await self.ask(
                    member.desc, method, request, kind, seconds_max
                )
            except LokiError as error:
                prefix = f"ingester {member.name}: "
                errors[member.key] = str(error).removeprefix(prefix)
            else:
                responses[member.key] = response

        others = (each for each in members if each.key != self.own_member.key)
        asked = (m for m in others if m.may_listen)
        await asyncio.gather(*map(ask_one, asked))
        return responses, errors


def _warnings_of(absent: Sequence[str], consequence: str) -> list[str]:
    return [f"no response from {listed(absent)}; {consequence}"] if absent else []
