"""Object stores, where flushed data lives, and the caches in front of them.

Reading order: `abc`, `filesystem`; `buckets` lists the remote stores, which share
`retries`, `checksums` and `ranges`: `s3` with `s3_codes`, `s3_ranges`, `s3_uploads` and
`aws_credentials`; `cloud` (Azure and GCS) with `cloud_client`, `cloud_errors`,
`upload_watch`, `azure_account` and `gcs_account`. Caches: `cache`, `caching`,
`cache_remote`, `cache_memcached`, `cache_redis`. On top of any store: `deferred`,
`identity`, `vouchers`, `fetch`, `packs`, `inventory`, `removal`, `documents`. `backup`
copies the directories of a running store, whose `journal` says what was removed on
purpose.

The libraries of a store or a cache are imported only if the settings need them.
"""
