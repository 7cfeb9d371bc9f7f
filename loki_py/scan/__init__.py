"""Types shared by the sources of entries and the evaluators of queries. Pure.

A query describes what it needs as a `Scan` (`spec`), with hints for readers:
`prefilter`, `line_search` and `shape_query`. Sources respond with `fragments`, which
`evaluators` turn into results. `versions` tell a repeated query what has changed.
`hot_fragments` have their rows in a pack too.

Duplicates: `scopes`, `stream_numbers`, `overlaps`, `digests`, `duplicates`; between
replicas, `range_digests`.
"""
