"""Worker processes, which serve a store's pushes and queries on further cores.

The main process keeps a `pool` of them. Processes call each other over a `link`, which
carries `parcels`; large immutable objects travel by `references`. All share the
`quotas` of memory, and add up their `metrics`.

Each other module has both ends of one kind of call: `pushes`, `reads`, `tails` and
other `requests` go to the main process, and `scans`, `panels` and `packs` to workers.
Scans also send `decisions`.
"""
