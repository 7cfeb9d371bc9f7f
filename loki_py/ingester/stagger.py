"""Spread the moments at which cuts and flushes fall due. Pure.

Replicas get the same lines, and tenants share block files. With equal thresholds, all
would be busy at the same moment, and the quorum could not hide a slow replica.
"""

import mmh3

EARLIER_SHARE_MAX = 0.2


def staggered(threshold: int, instance_id: str, subject: object) -> int:
    """Lower a threshold by a share that differs between instances and subjects.

    For example, a maximum age of 120 minutes becomes one between 96 and 120.
    """
    fraction = mmh3.hash(f"{instance_id}/{subject}", signed=False) / 2**32
    return threshold - int(threshold * EARLIER_SHARE_MAX * fraction)
