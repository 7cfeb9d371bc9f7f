"""Synthetic logs of a small shop for the last 50 minutes, deterministic per seed.

They include an error spike of a few minutes.
"""

import json
import math
import random

NS_PER_S = 1_000_000_000
SPAN_S = 3_000
PODS = {"shop-7f9c-x2": 5, "shop-7f9c-k8": 3, "shop-7f9c-zz": 1}
PATHS = ("/api/v1/cart", "/api/v1/orders", "/api/v2/search", "/api/v1/pay")


def shop_streams(now_ns, *, lines_count=4_000, seed=7):
    """Return [(labels, [(timestamp ns, line), …]), …], ending at `now_ns`."""
    rng = random.Random(seed)
    streams = {}
    for number in range(lines_count):
        at_s = -SPAN_S * (1 - number / lines_count) - 0.5 + 0.4 * rng.random()
        trouble = math.exp(-(((at_s + 1_100) / 180) ** 2))
        make = _request if rng.random() < 0.8 else _payment
        labels, line = make(rng, trouble)
        pairs = streams.setdefault(tuple(labels.items()), [])
        pairs.append((now_ns + int(at_s * NS_PER_S), line))
    return [(dict(labels), pairs) for labels, pairs in streams.items()]


def _request(rng, trouble):
    [pod] = rng.choices(list(PODS), PODS.values())
    labels = {"app": "shop", "env": "prod", "pod": pod, "region": "eu-1"}
    path, trace = rng.choice(PATHS), f"{rng.getrandbits(48):012x}"
    if rng.random() < 0.05 + 0.7 * trouble:
        level, status = rng.choice([("error", 504), ("error", 503), ("warn", 500)])
        took, text = rng.randint(900, 5_000), f"upstream timeout after {trace[0]} tries"
    else:
        level, status = rng.choice([("info", 200), ("info", 201), ("debug", 304)])
        took, text = rng.randint(3, 90), "served"
    return labels, (
        f"level={level} method=POST path={path} status={status} duration={took}ms"
        f' msg="{text}" trace_id={trace}'
    )


def _payment(rng, trouble):
    failed = rng.random() < 0.02 + 0.5 * trouble
    labels = {"app": "payments", "env": "prod", "pod": "payments-0", "region": "eu-1"}
    return labels, json.dumps(
        {
            "level": "error" if failed else "info",
            "event": "charge refused" if failed else "charge accepted",
            "order": {"id": rng.randint(10_000, 99_999), "items": rng.randint(1, 9)},
            "card": rng.choice(["visa", "amex", "maestro"]),
        }
    )
