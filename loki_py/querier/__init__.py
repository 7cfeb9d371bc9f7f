"""Answer queries from ingesters and object storage.

Reading order: `shared_ranges`, `requests`; `limits`, `texts`;
`pack_units`, `overlap`, `small_units`, `merge`, `kept_units`; `volume` and
`detected_fields` (what Grafana asks beside queries), `tail_entries`
(tails); `result_cache`; then what does I/O: `leaf_run`, `memory`,
`executor`, `summed_units`, `filter_search`, `store_index`,
`store_reader`,
`replicated_feed`, `served_leaves`, `sources`, `query_shards`, `federation`, `service`,
`index_service`, `tail`.
"""
