"""Run queries over ingesters and object storage.

Start with `service`: parse, select, plan, execute. It uses `requests`, `limits` (with
`blocking`), `context` (with `memory`), `result_cache`, `refreshes`, `shared_ranges` and
`metrics`, and these packages: `sources` lists fragments, `plan` turns them into scan
tasks, `exec` runs the tasks. `metadata` and `tail` serve the other read requests.
`export` streams a result.

`running` lists and stops queries, a `meter` measures each, and `history` keeps them.
"""
