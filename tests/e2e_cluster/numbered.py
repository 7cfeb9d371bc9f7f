"""A writer of numbered lines, and a reader that checks every response against them."""

import http.client
import itertools
import json
import threading
import time
from collections import Counter

from e2e_cluster.harness import NS_PER_S
from fakes.waiting import until

STREAMS = 30
PUSH_PAUSE_S = 0.2
QUERY_PAUSE_S = 0.2
LINES_MAX = 1_000_000


class Numbered:
    """Pushes numbered lines and checks query responses, in background threads.

    Each push has one line per stream, and is retried until it is acknowledged.

    Attributes:
        writers, readers: the processes that get the requests, in turn.
        acked: every line below this number is acknowledged.
        good: the number of correct responses.
        wrong: descriptions of the incorrect responses that had the status 200.
        failed: the error messages of failed queries.
        refused: the error messages of failed pushes.
    """

    def __init__(self, writers, readers=None, *, name="numbered"):
        self.writers, self.readers = list(writers), list(readers or writers)
        self.name, self.start_ns = name, time.time_ns()
        self.acked = self.good = 0
        self.wrong, self.failed, self.refused = [], [], []
        self._stopping = threading.Event()
        self._busy = {self._push: threading.Lock(), self._query: threading.Lock()}
        self._threads = [
            threading.Thread(target=self._repeat, args=args, daemon=True)
            for args in ((self._push, PUSH_PAUSE_S), (self._query, QUERY_PAUSE_S))
        ]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        self.wait_for_progress()
        return self

    def __exit__(self, *_):
        self._stopping.set()
        for thread in self._threads:
            thread.join(90)
            assert not thread.is_alive()

    def wait_for_progress(self, requests=10):
        """Wait until this many more pushes and queries have succeeded."""
        acked, responses = self.acked, self.good
        until(
            lambda: (
                self.wrong
                or (
                    self.acked >= acked + requests * STREAMS
                    and self.good >= responses + requests
                )
            ),
            seconds=90,
        )
        assert self.wrong == []

    def route(self, writers, readers):
        """Wait for running requests, then send later requests to the given nodes."""
        with self._busy[self._push], self._busy[self._query]:
            self.writers, self.readers = list(writers), list(readers)

    def _repeat(self, request, pause_s):
        for turn in itertools.count():
            if self._stopping.wait(pause_s):
                return
            with self._busy[request]:
                try:
                    request(turn)
                except (OSError, http.client.HTTPException) as error:
                    errors = self.refused if request == self._push else self.failed
                    errors.append(repr(error))

    def _push(self, turn):
        streams = [
            (
                {"app": "numbered", "stream": str(n % STREAMS)},
                [(self.start_ns + n, f"{self.name} {n}")],
            )
            for n in range(self.acked, self.acked + STREAMS)
        ]
        with self.writers[turn % len(self.writers)].api() as api:
            response = api.push(streams)
        if response.status == 204:
            self.acked += STREAMS
        else:
            self.refused.append(response.text)

    def _query(self, turn):
        acked, selector = self.acked, '{app="numbered"}'
        wants_lines = turn // len(self.readers) % 2
        with self.readers[turn % len(self.readers)].api() as api:
            if wants_lines:
                start = self.start_ns - 600 * NS_PER_S
                response = api.query_range(selector, start=start, limit=LINES_MAX)
            else:
                query = f"sum(count_over_time({selector}[1h]))"
                response = api.get("/loki/api/v1/query", query=query)
        if response.status != 200:
            self.failed.append(response.text)
            return
        body = json.loads(response.body)
        check = self._lacks_in_lines if wants_lines else self._lacks_in_count
        lacking, surplus = check(body["data"]["result"], acked)
        if surplus or lacking:
            self.wrong.append(f"{lacking} of {acked} lines lacking, {surplus} too many")
        else:
            self.good += 1

    def _lacks_in_lines(self, result, acked):
        found = Counter(value[1] for each in result for value in each["values"])
        sent = [f"{self.name} {n}" for n in range(self.acked + STREAMS)]
        return len(set(sent[:acked]) - found.keys()), (found - Counter(sent)).total()

    def _lacks_in_count(self, result, acked):
        count = int(result[0]["value"][1]) if result else 0
        return max(acked - count, 0), max(count - self.acked - STREAMS, 0)
