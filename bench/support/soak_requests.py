"""The requests of `soak.py` that never repeat: new queries, and failures."""

import json
import random
import time
from collections.abc import Iterator

from bench.support.connections import Request
from bench.workloads.agents import LIVE_NAMESPACES, api_request
from bench.workloads.mixed_logs import NS_PER_S

PIPELINES = (
    '|= "WORD"',
    '!~ "(?i)WORD.*ms"',
    '| json | __error__="" | field_WORD=""',
    '| logfmt | level!="WORD" | drop __error__',
    '| pattern "<first_WORD> <_>" | line_format "WORD {{ .first_WORD }}"',
    '| regexp "(?P<number_WORD>[0-9]+)" | label_format owner="WORD"',
)
QUERIES = (
    "{}",
    "sum by (pod) (count_over_time({} [1m]))",
    "topk(3, sum by (service_name) (bytes_rate({} [5m])))",
)
OTHER_ROUTES = "labels", "label/pod/values", "index/volume", "patterns"
OTHER_SHARE = 0.2
RANGE_S = 60, 1800


def new_selector(rng: random.Random) -> str:
    namespace = rng.choice(LIVE_NAMESPACES)
    return f'{{cluster="eu-1", namespace!~"{namespace}|{_word(rng)}"}}'


def new_log_query(rng: random.Random) -> str:
    return f"{new_selector(rng)} {rng.choice(PIPELINES).replace('WORD', _word(rng))}"


def new_query(rng: random.Random, tenant: str) -> Request:
    if rng.random() < OTHER_SHARE:
        return _read(rng, tenant, new_selector(rng), rng.choice(OTHER_ROUTES))
    return _read(rng, tenant, rng.choice(QUERIES).format(new_log_query(rng)))


def refused_requests(rng: random.Random, tenant: str) -> Iterator[Request]:
    """Yield requests that get status 400, if the tenant has recent lines."""
    yield _read(rng, tenant, f"{new_selector(rng)} | {_word(rng)} (")
    unwrapped = f'{{cluster="eu-1", pod!="{_word(rng)}"}} | unwrap pod'
    yield _read(rng, tenant, f"sum_over_time({unwrapped} [5m])")
    too_old = {"stream": {"pod": _word(rng)}, "values": [["1", _word(rng)]]}
    for body in json.dumps({"streams": [too_old]}), _word(rng):
        yield Request.post(
            "/loki/api/v1/push", tenant, body.encode(), "application/json", lines=0
        )


def _word(rng: random.Random) -> str:
    return f"w{rng.getrandbits(32):08x}"


def _read(
    rng: random.Random, tenant: str, query: str, route: str = "query_range"
) -> Request:
    end_ns = time.time_ns()
    start_ns = end_ns - rng.randint(*RANGE_S) * NS_PER_S
    return api_request(tenant, route, query=query, start=start_ns, end=end_ns, step=30)
