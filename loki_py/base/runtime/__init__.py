"""What every running process has: a clock, logs, metrics and a life cycle.

Reading order: `clock`, `logs`, `metrics`, `loop_lag`, `lru`, `tasks`, `reloading`,
`lifecycle`, `checkpoints`, `scheduler`.
"""
