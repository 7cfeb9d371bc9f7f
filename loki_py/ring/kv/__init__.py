"""The shared key-value store of the rings.

Reading order: `abc` (what callers may rely on), `etcd`, `notifications` (of changes
that all processes must learn of).
"""
