"""Fetch and run scan tasks; nothing here decides how a fragment is accessed.

Reading order: `executor`, `task_queue`, `planning`, `leaf_run`, `evaluation`, `rows`;
between processes, `division`, `shards` and `served`.
"""
