"""Insights: the top values and patterns of a log query, and what changed in it.

Reading order: `service` scans with a `reservoir`, and `sample` turns its rows into
tables. `fields`, `patterns` and `changes` compute the results from these, with the
help of `templates` and `features`; `conditions` prints their LogQL filters.
"""
