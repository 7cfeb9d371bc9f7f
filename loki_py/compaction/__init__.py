"""Merge flushed packs into a few large ones, and remove data that is no longer needed.

A merge hides the objects that it replaces. They are deleted after a delay if the new
packs verify and the merge's reason still applies; otherwise the merge is undone.

Reading order: pure: `catalog`, `schedule`, `size_limits`, `retention_rules`, `plan`,
`merge`. In the child process of `process`: `external_sort`, `output`, `rewrite`,
`workspace`, `merging`, `index_jobs`. In the server: `installations`, `holds`,
`disk_share`, `policy`, `cleaning`, `reports`, `tenant`, `preview`, `service`. For the
command line: `verify`.
"""
