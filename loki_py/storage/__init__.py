"""Object stores, where flushed data lives, and the caches in front of them.

Reading order: `abc`, `filesystem`; `buckets` lists the remote stores, which share
`evidence`, `listings`, `retries`, `checksums` and `ranges`: `s3` with `s3_client`,
`s3_codes`, `s3_ranges`, `s3_uploads`, `aws_clients` and `aws_credentials`; `cloud`
(Azure and GCS) with `cloud_client`, `cloud_responses`, `upload_watch`, `azure_account`,
`gcs_account` and `gcs_requests`. Caches: `cache`, `caching`, `cache_remote`,
`cache_memcached`, `cache_redis`. On top of any store: `deferred`, `watched`,
`identity`, `vouchers`, `fetch`, `packs`, `confirmed`, `inventory`, `removal`,
`documents`. `backup` copies the directories of a running store, whose `journal` says
what was removed on purpose.

The libraries of a store or a cache are imported only if the settings need them.
"""
