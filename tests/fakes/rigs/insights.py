"""Generated traffic, and what "What changed?" finds in it."""

import random

from fakes.entry_batches import batch_of

from loki_py.analysis.insights.changes import changes_of
from loki_py.analysis.insights.patterns import top_patterns
from loki_py.analysis.insights.reservoir import Reservoir
from loki_py.analysis.insights.sample import sample_of
from loki_py.analysis.patterns.counts import MessageCounter, Steps
from loki_py.analysis.patterns.texts import Keys
from loki_py.logql.parser import parse
from loki_py.querier.plan.sampling import Extent

S = 1_000_000_000
NOW, END = 400, 500
ALL = '{service_name=~".+"}'
CALLS = {"search": ["index"], "book": ["seats", "pay"], "cancel": ["seats"]}


def line(service, at_s, text, level="info", **labels):
    stream = {"service_name": service, **labels}
    return stream, int(at_s * S), text, {"detected_level": level}


def traffic(seed=1):
    """Each request writes many lines, and a service uses one pod for a while."""
    rng, entries = random.Random(seed), []
    for request in range(150):
        at_s, kind = rng.uniform(0, END - 1), rng.choice([*CALLS])
        for service in ("front", *CALLS[kind]):
            pod = random.Random(f"{seed} {service} {at_s // 30}").choice("abc")
            text = f'msg="{kind} step" request=r{request}'
            entries += [
                line(service, at_s + n / 100, text, pod=f"{service}-{pod}")
                for n in range(rng.choice([2, 5, 30]))
            ]
    return entries


def sampled(entries, start_s, end_s, size=5_000, stages=""):
    query, times = parse(ALL + stages), {"start_ns": start_s * S, "end_ns": end_s * S}
    reservoir = Reservoir(query, size)
    if own := [each for each in entries if start_s * S <= each[1] < end_s * S]:
        reservoir.add(reservoir.map(batch_of(own)))
    return sample_of(query, reservoir.finish(), shares=(1, 1), **times)


def findings(entries, size=5_000, now_s=END):
    samples = sampled(entries, NOW, END, size), sampled(entries, 0, NOW, size)
    found = changes_of(*samples, changes_max=20, now_ns=now_s * S)
    return [each for each in found if each["significant"]]


def patterns(entries, stages=""):
    """Return the patterns of all entries."""
    extent = Extent(len(entries), 0, 0, END * S, 1)
    keys = Keys(parse(ALL + stages))
    counter = MessageCounter(keys, extent, Steps(0, END * S), None, 1)
    counter.add(counter.map(batch_of(entries)))
    counter.collected()
    return top_patterns(counter.counts, patterns_max=1_000)["patterns"]
