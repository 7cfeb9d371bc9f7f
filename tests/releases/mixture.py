"""A seeded mixture of pushes, queries, refreshes, tails and commands.

Each step returns what a user has seen, without what varies between two right runs.
"""

import json
import random
import signal
import subprocess
import time
from contextlib import contextmanager
from urllib.parse import urlencode

from e2e.harness import PUSH, Api, push_body
from fakes.waiting import WAIT_S_MAX
from simulation.entries import MINUTE_NS, SECOND_NS, SERVICES, random_entries
from simulation.queries import LIVE_PANELS, live_panels, random_filter, random_query
from websockets.sync.client import connect

from launcher.member import PROGRAM

API = "/loki/api/v1"
TENANTS = "first", "second"
STEPS = 150


class User:
    """Pushes to the first member of a store, and reads from the last.

    Attributes:
        now_ns: the end of the pushed lines; it advances with each push.
        asked: the step's last request, to describe a difference.
    """

    def __init__(self, members, seed, now_ns):
        self.writer, self.reader = members[0], members[-1]
        self.rng, self.now_ns = random.Random(seed), now_ns
        self.tenant, self.asked = "", ""
        self.sent = {tenant: [] for tenant in TENANTS}

    @property
    def times(self):
        return {"start": self.now_ns - 120 * MINUTE_NS, "end": self.now_ns + SECOND_NS}

    def sample(self):
        return self.rng.choice(self.sent[self.tenant])

    def post(self, body, path=PUSH):
        with Api(self.writer.port, self.tenant) as api:
            headers = {"Content-Type": "application/json"}
            return api.request("POST", path, body=json.dumps(body), headers=headers)

    def store(self, *streams):
        assert self.post(push_body(streams)).status == 204

    def get(self, route, **params):
        self.asked = f"{route} {params}"
        with Api(self.reader.port, self.tenant) as api:
            response = api.get(f"{API}/{route}", **self.times | params)
        if response.status != 200:
            return {"status": response.status, "error": response.text}
        body = json.loads(response.body)
        if isinstance(data := body.get("data"), dict):
            data.pop("stats", None)
        return body

    def result(self, query, **params):
        return self.get("query_range", query=query, **params)["data"]["result"]

    def run(self, *arguments):
        """Run the command line of the store's own release."""
        self.asked = " ".join(arguments)
        options = f"--addr={self.reader.url}", f"--org-id={self.tenant}", "--since=3h"
        command = *self.reader.prefix, PROGRAM, *arguments, *options
        done = subprocess.run(command, capture_output=True, text=True)
        return done.returncode, done.stdout.splitlines()

    @contextmanager
    def tail(self, query, marker):
        """Yield a function that returns the new entries; `marker` must match."""

        def entries():
            self.store((marker, [(time.time_ns(), line := f"end {time.time_ns()}")]))
            found = []
            while not any(each[1] == line for each in found):
                streams = json.loads(socket.recv(timeout=WAIT_S_MAX))["streams"]
                found += [[*v, s["stream"]] for s in streams for v in s["values"]]
            return sorted(each for each in found if each[1] != line)

        self.asked = query
        params = urlencode({"query": query, "start": time.time_ns()})
        with connect(
            f"ws://127.0.0.1:{self.reader.port}{API}/tail?{params}",
            additional_headers={"X-Scope-OrgID": self.tenant},
            max_size=None,
            max_queue=None,
        ) as socket:
            entries()  # once these have come, the tail has begun
            yield entries


def push(user):
    rng = user.rng
    user.now_ns += 5 * SECOND_NS
    span = range(user.now_ns - rng.choice((5, 5, 900)) * SECOND_NS, user.now_ns)
    count, service = rng.choice((1, 20, 500)), rng.choice(SERVICES)
    entries = random_entries(rng, count, service=service, span=span)
    # A limit may choose any of the entries that have one timestamp.
    taken = {each.timestamp_ns for each in user.sent[user.tenant]}
    new = {e.timestamp_ns: e for e in entries if e.timestamp_ns not in taken}.values()
    user.sent[user.tenant] += new
    streams = [
        {
            "stream": dict(e.stream),
            "values": [[f"{e.timestamp_ns}", e.line, e.metadata]],
        }
        for e in new
    ]
    return user.post({"streams": streams}).status


def push_oddly(user):
    """Advice may follow the first part of an error."""
    at = str(user.now_ns)
    labels = {"a": "b"}, {"a": 1}, {"a-b": "c"}, {"a": ""}, "a", None
    values = [], None, [None], [[at]], [[1, "x"]], [[at, {}]], [[at, "x", {"a": 1}]]
    stream = {"stream": user.rng.choice(labels), "values": user.rng.choice(values)}
    user.tenant, user.asked = "odd", str(stream)
    response = user.post({"streams": [stream]})
    return response.status, response.text.partition(";")[0].strip()


def flush(user):
    return user.post(None, "/flush").status


def query(user):
    params = random_query(user.rng, user.sample()).params()
    if user.rng.random() < 0.1:
        params["query"] = params["query"][: user.rng.randrange(len(params["query"]))]
    return user.get("query_range", **params)


def refresh(user):
    panels = live_panels(user.rng.randrange(LIVE_PANELS), user.now_ns, 10 * SECOND_NS)
    return [user.get("query_range", **each.params()) for each in panels]


def browse(user):
    selector = f'{{service_name="{user.rng.choice(SERVICES)}"}}'
    series = user.get("series", **{"match[]": selector})["data"]
    values = user.get("label/host/values", query=selector)
    return user.get("labels"), values, sorted(series, key=str)


def tail(user):
    stage = user.rng.choice(("", '!= "cart"', "| json", '| logfmt | level!="info"'))
    user.tenant = f"tail-{user.now_ns}"  # the markers have the real time
    user.sent[user.tenant] = []
    with user.tail(f'{{host=~".+"}} {stage}', {"host": "marker"}) as entries:
        return push(user), entries()


def command(user):
    text = random_filter(user.rng, user.sample()).text
    output = f"--output={user.rng.choice(('default', 'raw', 'jsonl'))}"
    choices = (
        ("query", text, output, "--limit=50"),
        ("query", text, "--output=raw", "--forward", "--limit=0", "--batch=100"),
        ("labels", "service_name"),
        ("series", '{host="a"}'),
    )
    return user.run(*user.rng.choice(choices))


def stalled_tails(user):
    """Count the lines of a quiet tail after a separate reader was frozen."""
    busy, quiet = {"app": "busy"}, {"app": "quiet"}
    with user.tail('{app="busy"}', busy), user.tail('{app="quiet"}', quiet) as entries:
        if user.reader is not user.writer:
            user.reader.process.send_signal(signal.SIGSTOP)
        for first_ns in range(user.now_ns, user.now_ns + 16_000, 1_000):
            lines = [(first_ns + n, "b" * 2_000) for n in range(1_000)]
            user.store((busy, lines), (quiet, [(first_ns, "q")]))
        user.reader.process.send_signal(signal.SIGCONT)
        time.sleep(5)  # or the oracle drops the marker too
        return len(entries())


def refresh_with_now(user):
    """Return whether the lines and the graph change with the time."""
    user.store(({"app": "a"}, [(user.now_ns - 30 * MINUTE_NS, "x")]))
    due_s = int(time.time()) + 5
    lines = '{app="a"} | label_format at=`{{ unixEpoch now }}`' + f" | at >= {due_s}"
    before = {each: user.result(each) for each in (lines, f"rate({lines}[1m])")}
    time.sleep(max(due_s + 1 - time.time(), 1))
    return [user.result(each) != found for each, found in before.items()]


def page_one_timestamp(user):
    lines = [(user.now_ns + min(n, 1_500), str(n)) for n in range(5_000)]
    user.store(({"app": "a"}, lines))
    options = "--forward", "--limit=0", "--batch=3000", "--output=raw"
    status, printed = user.run("query", '{app="a"}', *options)
    return status, len(set(printed))


def push_nothing(user):
    stream = {"stream": {"app": "a"}, "values": [], "tags": [{"a": "b"}]}
    return user.post({"streams": [stream]}).status


def equal_values(user):
    lines = [(user.now_ns - MINUTE_NS, "v=0.7")]
    user.store(*(({"app": "a", "pod": pod}, lines) for pod in "1234567"))
    samples = '{app="a"} | logfmt | unwrap v [5m]'
    means = f"avg(max_over_time({samples}))", f"avg_over_time({samples}) by (app)"
    return [user.result(each)[0]["values"][0][1] for each in means]


def empty_regexp(user):
    user.store(({"app": "a"}, [(user.now_ns, "route=/")]))
    found = user.get("query_range", query='{app="a"} | logfmt | route=~""')
    return len(found["data"]["result"]), len(found.get("warnings", ()))


WEIGHTS = {
    push: 6, push_oddly: 3, flush: 1, query: 8, refresh: 6, browse: 1, tail: 1,
    command: 1,
}  # fmt: skip
ONCE = (
    refresh_with_now, page_one_timestamp, push_nothing, equal_values, empty_regexp,
    stalled_tails,
)  # fmt: skip
"""Each of these steps has a tenant of its own."""


def transcript(members, seed, now_ns):
    """Run the mixture; return the name, last request and result of each step."""
    user, seen = User(members, seed, now_ns), []
    drawn = user.rng.choices([*WEIGHTS], [*WEIGHTS.values()], k=STEPS)
    steps = [(push, tenant) for tenant in TENANTS]
    steps += [(step, user.rng.choice(TENANTS)) for step in drawn]
    steps += [(step, step.__name__) for step in ONCE]
    for step, tenant in steps:
        user.tenant, user.asked = tenant, ""
        result = step(user)
        seen.append((step.__name__, user.asked, result))
    return seen
