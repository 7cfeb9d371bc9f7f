"""Merge flushed packs into a few large ones, and remove data that is no longer needed.

A merge hides the objects that it replaces. The hidden objects are deleted after a delay
if the new packs pass verification and the merge's reason still applies; otherwise the
merge is undone.

Reading order:

- Pure modules: `catalog`, `windows`, `schedule`, `size_limits`, `retention_rules`,
  `shortenings`, `plan`, `merge`.
- `process` starts a child process, which runs `external_sort`, `output`, `rewrite`,
  `workspace`, `merging`, `conflicts` and `index_jobs`.
- In the server: `installations`, `holds`, `disk_share`, `policy`, `audit`, `cleaning`,
  `pattern_files`, `reports`, `tenant`, `preview`, `service`.
- For the command line: `verify`.
"""
