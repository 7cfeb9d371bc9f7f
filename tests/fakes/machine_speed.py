"""Scale a limit on CPU time to the machine, for work that a test cannot count."""

import time

STEPS = 500_000
USUAL_S = 0.06
"""The CPU time of STEPS on the machines for which the tests' limits are written."""


def slowness() -> float:
    """Return how many times slower this machine is at present; at least 1."""
    began_s = time.thread_time()
    sum(step % 7 for step in range(STEPS))
    return max((time.thread_time() - began_s) / USUAL_S, 1)
