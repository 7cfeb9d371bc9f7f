"""Construct the further processes of a server.

With `worker_settings`, the main process has a `pool` of workers, which it starts
through `worker_sockets`. Each is a `worker_process`, whose `worker_server` runs a
`worker`. Their calls are in `loki_py.workers`.

`body_process` decodes large pushes, and `merge_process` merges packs.
"""
