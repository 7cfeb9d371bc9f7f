"""This version against another one: both get the same lines and are asked in turns.

    versions.py PROGRAM       the `loki-py` of the other version's environment

A machine's speed may change within seconds, so only such ratios can be compared. Prints
a JSON line for the pushes and one for each question, with medians.
"""

import argparse
import statistics
import time
from pathlib import Path

import ingest
from client import Asker, Target, report
from generate import bodies_of, workload_until
from questions import FINE, LOGFMT, answer_of
from server import Server

ROUNDS_MIN = 21
ASKED_S_MIN = 4


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("program", type=Path)
    workload = workload_until(time.time_ns())
    with Server() as this, Server(program=parser.parse_args().program) as other:
        bodies = list(bodies_of(workload, protobuf=False))
        for name, server in (("this", this), ("other", other)):
            ready_s, target = server.start(), Target.of(server.url)
            pushed = ingest.measure(target, server.pid, bodies, connections=4)
            flush_cpu_s = ingest.flush(target, server.pid)["flush_cpu_s"]
            report(
                version=name,
                ready_s=round(ready_s, 2),
                flush_cpu_s=flush_cpu_s,
                **pushed,
            )
        askers = [Asker(Target.of(server.url)) for server in (this, other)]
        for question in LOGFMT + FINE:
            asked = question.path(), question.params(workload)
            ours, theirs = (answer_of(asker.ask(*asked)[1]) for asker in askers)
            rounds: list[list[float]] = []
            end_s = time.monotonic() + ASKED_S_MIN
            while len(rounds) < ROUNDS_MIN or time.monotonic() < end_s:
                rounds.append([asker.ask(*asked)[0] * 1000 for asker in askers])
            this_ms, other_ms = map(statistics.median, zip(*rounds, strict=True))
            report(
                query=question.name,
                this_ms=round(this_ms, 1),
                other_ms=round(other_ms, 1),
                times_faster=round(other_ms / this_ms, 2),
                agree=ours.is_close_to(theirs),
            )


if __name__ == "__main__":
    main()
