"""Import the log files that appear in buckets.

An event only names an object; what is read, and for whom, follows from the settings.
Decoding is deterministic, so an object that is read twice gives duplicates, which the
store drops. Receipts and checkpoints only save that work.

Reading order: `events`, `routing`, `service`; `reader` (one object), `buckets`,
`ledger`; `listing`, `sqs`, `status`.
"""
