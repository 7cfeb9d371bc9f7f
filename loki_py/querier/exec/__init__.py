"""Run the steps of a plan; nothing here decides how a fragment is accessed.

Reading order: `executor`, `leaf_run`, `batches`, `fetching`, `evaluation`; between
processes, `division`, `shards` and `served`.
"""
