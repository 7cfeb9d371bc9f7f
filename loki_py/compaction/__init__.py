"""Merge flushed packs into few large ones, and remove what is no longer needed.

Reading order: `merge`, `plan`; with I/O: `external_sort`, `output`, `rewrite`,
`day`, `cleaning`,
`jobs`, `process`, `days`, `service`.
"""
