"""Import the log files that appear in buckets.

An event only names an object; the settings decide whether the object is read, and for
which tenant. Decoding is deterministic, so an object that is read twice gives
duplicates, which the store drops. Receipts (markers for fully imported object versions)
and checkpoints only avoid that repeated work.

Reading order: `events`, `routing`, `service`; `reader` (one object), `ledger`;
`listing`, `sqs`, `status`.
"""
