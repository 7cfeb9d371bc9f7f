"""Checks that need several components.

At a start: `limit_checks` and `retention_log`. While the process runs: the
`self_check`, with its `probes`, `etcd_servers` and `file_checks`. From the command
line: `store_checks`.
"""
