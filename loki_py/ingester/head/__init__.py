"""Entries in memory, and the streams that they belong to. Pure.

A `generation` has one `head` for each tenant. Queries read `fragments` of its `rows`. A
tenant's `stream_table` has the inverted index of its labels, and `stream_slots` has
what admission knows about the streams of all tenants.
"""
