"""The shared key-value store of the rings.

Reading order: `abc` (what callers may rely on), `etcd`, `news` (changes that all
processes have to know).
"""
