"""The files that hold log data: local block files and Parquet packs.

`block` and `pack` each have the format, the writer and the reader. Both use `sorting`
and `tables`; `inspect` describes their contents.
"""
