"""Packs: the Parquet files in the object store. Pure.

The format: `schema`, `order`, `format`, `parquet_footer`, `footer`; its optional parts
`bloom_filters`, `rollups` and `digests`.

Writing: `writer`, with `column_choice`, `columns`, `rollup_writer` and `shape_writer`.

Reading: `selection` chooses rows, `reader` says which `byte_ranges` they need, and
`decoding` decodes them, with `pages` and `row_selection`. Queries use `scan`,
with `page_search`, `rollup_reader` and `shape_reader`. `check` verifies a whole pack.
"""
