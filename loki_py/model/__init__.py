"""The values that all other packages exchange.

Entries: `tenants`, `tenancy`, `labels`, `matchers`, `value_matching`, `label_policy`,
`selector_index`, `stream_list`, `batch`, `joined_batch`, `arrow_batch`, `group_batch`,
`runs`, `label_maps`, `levels`, `entry_queue`. Outcomes: `results`, `backfill`,
`export_columns`, `ui_links`, `partial_responses`. Stored data: `object_keys`,
`chunk_refs`, `segment_refs`, `rollups`, `tombstones`.
For operators: `problems`, `losses`, `process_status`, `refusals`, `query_records`,
`tenant_loads`, `tallies`.
"""
