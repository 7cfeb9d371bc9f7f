"""The files that hold log data: local block files and Parquet packs.

Reading order: `sorting`, `row_selection`; `blocks`, `block_writer`, `block_parts` (what
a scan wants of them), `line_checks`, `block_sections`, `block_rows`, `block_reader`;
`pack_format`, `tables`, `content_filters`, `tallies`, `promoted_fields`, `pack_writer`,
`pack_reader`; `inspect`.
"""
