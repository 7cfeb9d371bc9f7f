"""Patterns: what recent lines have in common, detected as they arrive.

Reading order: `tokens`, `drain` and `table` find and count patterns, `service` feeds
them with pushed lines, `store` stores the counts, `querier` serves queries, `scrub`
removes the patterns of deleted lines.
"""
