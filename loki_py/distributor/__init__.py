"""Process pushes before an ingester stores them.

Reading order: `service`, `groups`, `pending`, `preparer`,
`group_work`, `preparation`, `validation`,
`streams`, `sender`, `refusals`, `refusal_log`, `remedies`, `rate_limits`, `writes`,
`discovery`, `generic_fields`, `levels`, `level_words`, `metrics`, `hidden`, `backfill`;
with several ingesters `stream_sets`, `routing`, `busy_streams`, `quorum` and
`replicated`.
"""
