"""The building blocks of our formats.

Reading order: `checksum`, `decbuf`, `framing`, `writer_options`, `arrow_message`,
`parquet_check`; `compression` for request bodies, `text` for files that people write.
"""
