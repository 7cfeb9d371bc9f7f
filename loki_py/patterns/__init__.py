"""Patterns: what recent lines have in common, found while they come in.

Reading order: `tokens`, `drain` and `table` find and count patterns, `service` feeds
them with pushed lines, `store` keeps the counts, `querier` answers queries, `scrub`
removes the patterns of deleted lines.
"""
