"""Ids and pattern filters work where other processes evaluate the query."""

import json

from e2e.harness import NS_PER_S, PUSH, Api
from e2e_cluster.harness import Cluster

from loki_py.client import Client

ALL = '{app="a"}'
AT_NS = 1_735_689_600 * NS_PER_S
RANGE = {"start": AT_NS, "end": AT_NS + NS_PER_S}


def test_pages_and_patterns_of_a_crowded_timestamp_are_exact(tmp_path):
    lines = [f"订单{n}扣款失败" if n % 3 else f"cart {n} is empty" for n in range(900)]
    with Cluster(tmp_path) as cluster:
        members = cluster.add("a", "b", "c")
        with Api(members[0].port) as api:
            for first in range(0, 900, 300):
                api.flush()
                values = [[str(AT_NS), line] for line in lines[first : first + 300]]
                body = json.dumps(
                    {"streams": [{"stream": {"app": "a"}, "values": values}]}
                )
                headers = {"Content-Type": "application/json"}
                assert (
                    api.request("POST", PUSH, body=body, headers=headers).status == 204
                )

        with Client(f"http://127.0.0.1:{members[1].port}") as client:
            paged = client.query(ALL, **RANGE, limit=None, page_entries=70)
            patterns = client.patterns(ALL, **RANGE)["patterns"]
            filtered = [
                client.query(f"{ALL} {each['filter']}", **RANGE) for each in patterns
            ]

    assert sorted(each.line for each in paged) == sorted(lines)
    assert [each["lines"] for each in patterns] == [*map(len, filtered)] == [600, 300]
