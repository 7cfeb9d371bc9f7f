"""Caches in front of an object store.

`store` reads through a cache. `abc` has the interface, and the cache in memory. A
`remote` cache has `memcached` or `redis` as its backend.
"""
