"""Object stores: where flushed data lives, and caches before them.

Reading order: `abc`, `filesystem`; `ranges`, `aws_credentials`, `s3`; `cache`,
`cache_memcached`, `caching`, `deferred`; `fetch`, `packs`, `inventory`, `removal`.
Modules that import boto3 or pymemcache say so and are imported only where they are
used.
"""
