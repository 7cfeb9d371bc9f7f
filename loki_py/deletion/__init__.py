"""Deletion and retention: which entries are gone, for queries and the compactor.

Reading order: `requests` (a delete request, its text and its file), `retention` (how
long limits keep entries), `store` (requests as objects), `in_force` (what
holds for a tenant now, as queries ask it), `service` (takes, lists and cancels
requests), `due` (what the compactor removes).
"""
