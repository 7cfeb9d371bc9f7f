"""Object stores, where flushed data lives, and the caches in front of them.

Reading order: `abc`, `filesystem`; `buckets` lists the remote stores: `s3`, with
`ranges` and `aws_credentials`. Caches: `cache`, `cache_memcached`, `caching`. On top of
any store: `deferred`, `fetch`, `packs`, `inventory`, `removal`.

Modules that import boto3 or pymemcache are imported only if the settings need them.
"""
