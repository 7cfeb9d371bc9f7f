"""The files that hold log data: local block files and Parquet packs.

Reading order: `sorting`, `row_selection`, `tables`.
Block files: `blocks`, `block_writer`, `block_parts` (what a scan wants of them),
`line_checks`, `block_sections`, `block_rows`, `block_reader`.
The format of packs: `pack_schema`, `pack_order`, `pack_format`, `parquet_footer`,
`pack_footer`.
Reading them: `byte_ranges`, `pack_selection`, `bloom_filters`, `rollups`,
`rollup_reader`, `parquet_pages`, `page_search`, `pack_decoding`, `pack_reader`,
`pack_scan`.
Writing them: `pack_columns`, `promoted_fields`, `rollup_writer`, `pack_writer`.
For people: `inspect`, `pack_check`.
"""
