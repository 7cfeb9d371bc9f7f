"""What a running process has: clock, logs, metrics, overrides, a life cycle.

Reading order: `clock`, `logs`, `lru`, `metrics`, `loop_lag`, `tasks`, `overrides`,
`reloading`, `certificates`, `lifecycle`, `scheduler`.
"""
