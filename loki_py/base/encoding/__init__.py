"""Bytes and columns: the building blocks of our formats.

Reading order: `checksum`, `decbuf`, `framing`, `varint`, `ulid`, `sizes`, `rfc3339`,
`typed_json`; for Arrow and Parquet `words`, `string_views`, `arrow_message`,
`writer_options`, `parquet_check`; `expansion`, `compression` for request bodies, `text`
for files that people write.
"""
