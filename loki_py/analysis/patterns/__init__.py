"""Patterns: what lines have in common, derived when a query asks for them.

Reading order: `texts` masks lines or shapes with `logql/messages/`, `counts` counts the
results in the `cells` of a scan, and `counting` decides how much is read. `grouping`
makes templates. `querier` serves Loki's route, and `line_patterns` prints for it.
"""
