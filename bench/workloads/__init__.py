"""Seeded logs, the queries on them, and their expected results.

`mixed_logs` with `line_formats` and `incidents`, `real_logs` with `multiplied_logs`,
`sparse_logs` and `varied_logs` have `queries`, whose results `reference` computes.
`bodies` encodes them, and `agents` pushes them live. `uniform_logs` and
`uniform_queries` have lines of one format.
"""
