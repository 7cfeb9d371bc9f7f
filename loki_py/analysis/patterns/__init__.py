"""Patterns: what lines have in common, derived when a query asks for them.

Reading order: `messages` masks each line's message, `templates` groups the results,
`counts` counts them in a scan, and `querier` serves Loki's route.
"""
