"""Deletion and retention: which entries queries hide and the compactor removes.

Reading order: `requests` (a delete request, its text and its file), `retention` (how
long entries are retained), `store` (requests as objects), `active` (what queries must
apply now), `service` (creates, lists and cancels requests), `due` (what the compactor
removes), `horizons` and `removals` (what it may have removed already).
"""
