"""Import the log files that appear in buckets.

An event only names an object; the settings decide whether it is read, and its tenant.
Decoding is deterministic, so an object that is read twice gives duplicates, which the
store drops. Receipts and checkpoints only save that work.

Reading order: `events`, `routing`, `service`; `reader` (one object), `buckets`,
`ledger`; `listing`, `sqs`, `status`.
"""
