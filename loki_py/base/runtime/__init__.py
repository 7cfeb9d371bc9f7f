"""What every running process has: a clock, logs, metrics and a life cycle.

Reading order: `clock`, `logs`, `metrics`, `loop_lag`, `caches`, `lru`, `generations`,
`tasks`, `shared_calls`, `supervisor`, `reloading`, `mirror`, `lifecycle`,
`checkpoints`, `pace`, `tracebacks`, `threads`, `handover`, `scheduler`, `lanes`,
`turns`.
"""
