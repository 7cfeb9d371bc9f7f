"""Put a question to every process of a cluster, and collect the answers.

The asker calls each ingester. A process without an ingester may have no gRPC port, so
it keeps a `Listen` call open to one ingester, which passes the questions on:

    asker --Survey--> ingester <--Listen-- querier    responds with the question
                               <--Reply--- querier    brings the answer

A question may arrive twice, so what it does must be safe to repeat. Used on one event
loop.
"""

import asyncio
import itertools
import zlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

import msgspec

from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.tasks import Tasks, TaskService
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import LokiError
from loki_py.ring.desc import InstanceDesc
from loki_py.wire import messages as wire
from loki_py.wire.messages import encode_message

CALL_S_MAX = 3.0
"""How long a status call waits, so that a member that hangs delays it little."""

LISTEN_S = 2.0
"""How long a `Listen` call waits for a question."""

SILENT_NS_MAX = 5 * NS_PER_S
"""A process that has not called `Listen` for this long has gone."""

LISTENERS_MAX = 1_000
RETRY_S = 1.0


class Ask(Protocol):
    """Calls an ingester in another process. Raises: LokiError."""

    def __call__[Header: msgspec.Struct](
        self,
        ingester: InstanceDesc,
        method: str,
        request: Any,
        kind: type[Header],
        seconds_max: float,
        /,
    ) -> Awaitable[Header]: ...


class Topic[Q, A](NamedTuple):
    """A kind of question; the types are those that msgspec decodes."""

    name: str
    question: type[Q]
    answer: type[A]
    seconds_max: float = 2.0


@dataclass(slots=True)
class _Listener:
    heard_ns: int
    questions: dict[int, wire.Question] = field(default_factory=dict)
    has_questions: asyncio.Event = field(default_factory=asyncio.Event)


class Surveys:
    """Answers for this process and those that listen to it; a `dispatch.Calls`.

    Args:
        key: see `ProcessStatus.key`.
    """

    def __init__(self, key: str, clock: Clock) -> None:
        self.key, self._clock = key, clock
        self._handlers: dict[str, Callable[[msgspec.Raw], Awaitable[object]]] = {}
        self._listeners: dict[str, _Listener] = {}
        self._replies: dict[int, asyncio.Future[wire.Answer]] = {}
        # A reply that is meant for our former process must not match a new question.
        self._numbers = itertools.count(clock.now_ns())

    def serve[Q, A](
        self, topic: Topic[Q, A], handler: Callable[[Q], Awaitable[A]]
    ) -> None:
        """Answer a topic. A process without a handler answers null."""
        decode = decoder_of(topic.question).decode
        self._handlers[topic.name] = lambda body: handler(decode(body))

    def methods(self) -> Mapping[str, Callable[[Any, memoryview], Any]]:
        return {"Survey": self._survey, "Listen": self._listen, "Reply": self._reply}

    def close(self) -> None:
        """Do nothing; there are no threads."""

    async def answers_to(self, question: wire.Question) -> wire.Answers:
        """Return our answer, and those of the listening processes."""
        self._forget_silent()
        keys = sorted(self._listeners.keys() - {question.asker})
        others = (self._answer_of(key, question) for key in keys)
        found = await asyncio.gather(self.own_answer_to(question), *others)
        return wire.Answers([each for each in found if each is not None])

    async def own_answer_to(self, question: wire.Question) -> wire.Answer:
        handler = self._handlers.get(question.topic)
        try:
            value = None if handler is None else await handler(question.body)
        except (LokiError, OSError, msgspec.DecodeError) as error:
            return wire.Answer(self.key, error=str(error))
        return wire.Answer(self.key, msgspec.Raw(msgspec.json.encode(value)))

    async def _answer_of(self, key: str, question: wire.Question) -> wire.Answer | None:
        if (listener := self._listeners.get(key)) is None:
            return None
        number = next(self._numbers)
        reply = self._replies[number] = asyncio.get_running_loop().create_future()
        listener.questions[number] = question
        listener.has_questions.set()
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(question.seconds_max):
                    while not reply.done() and self._listeners.get(key) is listener:
                        await asyncio.wait([reply], timeout=LISTEN_S)
                        self._forget_silent()
        finally:
            del self._replies[number]
            listener.questions.pop(number, None)
        return reply.result() if reply.done() else None

    def _forget_silent(self) -> None:
        since_ns = self._clock.monotonic_ns() - SILENT_NS_MAX
        recent = [
            pair for pair in self._listeners.items() if pair[1].heard_ns > since_ns
        ]
        self._listeners = dict(recent[:LISTENERS_MAX])

    async def _survey(self, question: wire.Question, _: memoryview) -> bytes:
        return encode_message(await self.answers_to(question))

    async def _listen(self, request: wire.ListenRequest, _: memoryview) -> bytes:
        if request.key not in self._listeners:
            self._forget_silent()
        listener = self._listeners.setdefault(request.key, _Listener(0))
        listener.heard_ns = self._clock.monotonic_ns()
        with suppress(TimeoutError):
            await asyncio.wait_for(listener.has_questions.wait(), LISTEN_S)
        listener.has_questions.clear()
        questions, listener.questions = listener.questions, {}
        return encode_message(wire.Questions(questions))

    async def _reply(self, reply: wire.Reply, _: memoryview) -> bytes:
        if (waiting := self._replies.get(reply.number)) and not waiting.done():
            waiting.set_result(reply.answer)
        return encode_message(wire.Done())


@dataclass
class SurveyListener(TaskService):
    """Fetches the questions for a process without an ingester, and replies."""

    is_essential = False

    surveys: Surveys
    ingesters: Callable[[], Sequence[InstanceDesc]]
    ask: Ask
    _replies: Tasks = field(default_factory=Tasks)

    async def _run(self) -> None:
        request = wire.ListenRequest(self.surveys.key)
        try:
            for turn in itertools.count(zlib.crc32(request.key.encode())):
                if ingesters := self.ingesters():
                    with suppress(LokiError):  # the asker notices our absence
                        await self._listen_to(ingesters[turn % len(ingesters)], request)
                await asyncio.sleep(RETRY_S)
        finally:
            for task in [*self._replies]:
                task.cancel()

    async def _listen_to(self, peer: InstanceDesc, request: wire.ListenRequest) -> None:
        while any(each.identity == peer.identity for each in self.ingesters()):
            found = await self.ask(peer, "Listen", request, wire.Questions, CALL_S_MAX)
            for number, question in found.questions.items():
                self._replies.start(self._reply(peer, number, question))

    async def _reply(
        self, peer: InstanceDesc, number: int, question: wire.Question
    ) -> None:
        reply = wire.Reply(number, await self.surveys.own_answer_to(question))
        with suppress(LokiError):
            await self.ask(peer, "Reply", reply, wire.Done, CALL_S_MAX)
