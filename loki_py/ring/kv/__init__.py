"""The shared key-value store of the rings.

Reading order: `abc` (the interface), `etcd`, `notifications` (broadcasts changes to all
processes), `compaction` (discards old versions).
"""
