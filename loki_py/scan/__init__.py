"""What the sources of entries and the evaluators of queries share. Pure.

A query describes what it needs as a `Scan` (`spec`), with hints for readers:
`line_search`, `needles` and `line_fields`. Sources respond with `fragments`.

Duplicates: `scopes`, `stream_numbers`, `overlaps`, `digests`, `duplicates`; between
replicas, `range_digests`.
"""
