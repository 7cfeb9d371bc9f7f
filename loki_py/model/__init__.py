"""What everything else talks about.

Reading order: `labels`, `matchers`, `batch`, `joined_batch`, `views`, `words`,
`label_cells`, `needles`, `line_search`, `line_fields`, `scan`, `runs`, `scopes`,
`digests`, `range_digests`, `fragments`, `overlaps`, `duplicates`, `stream_numbers`,
`stream_list`, `removals`, `rollups`, `components`, `backfill`, `results`; `json_types`;
`tenants`, `checkpoints`, `pack_digests`; `object_keys`, `chunk_refs`, `segment_refs`
and `pattern_rows` for what is stored. `label_maps` serves exports; `ulid`.
"""
