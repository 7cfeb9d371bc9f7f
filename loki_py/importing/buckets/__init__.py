"""List and read the buckets that the import and the feeder take logs from.

Nothing is written there. Reading order: `abc`, `s3`, `cloud`; `addresses` (a bucket
that is named on the command line).
"""
