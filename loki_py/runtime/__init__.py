"""What a running process has: clock, logs, metrics, overrides, a life cycle.

Reading order: `clock`, `logs`, `metrics`, `tasks`, `lru`, `overrides`, `reloading`,
`certificates`, `lifecycle`, `scheduler`.
"""
