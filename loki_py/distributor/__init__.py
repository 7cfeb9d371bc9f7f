"""Validate pushes, limit their rate, and replicate them to a quorum of ingesters.

Start with `Distributor._ingest` in `service`. It takes `groups` of `pending` pushes
through three steps:

- Prepare: the `preparer` runs `group_work` and `preparation`, which use `streams`,
  `validation` and `enrich`. `refusals` has Loki's messages.
- Limit: `rate_limits`.
- Replicate: `writes` makes one batch, and `replicated` sends it to the ingesters that
  `routing` and `busy_streams` choose. `quorum` counts their responses in `stream_sets`.

Imports take the `backfill` instead. Operators learn about each `sender` from `metrics`,
`hidden`, and the `refusal_log` with its `remedies`.
"""
