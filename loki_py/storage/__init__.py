"""Object stores, where flushed data lives, and the caches in front of them.

`abc` is the interface, and `filesystem` a directory, whose `journal` tells backups what
was removed on purpose. `buckets` lists the remote stores, `s3` and `cloud`. They share
`evidence`, `listings`, `retries`, `checksums` and `ranges`.

These wrap any store: `cache`, `deferred`, `watched` and `identity`. These use one:
`fetch`, `packs`, `confirmed`, `inventory`, `removal`, `documents` and `ledger`.

The libraries of a store or a cache are imported only if the settings need them.
"""
