"""Decode the content of a file into the rows of `assembly`. Pure.

Reading order: `context`, `lines`, `line_formats` (which decoder lines get).

- Text, JSON and logfmt, which may share a file: `log_lines`; `places`, `text_layout`
  and `text_times` for times in text; `time_fields` and `record_times` for times in
  fields; `boundaries` for where entries begin. `json_records` makes lines of JSON
  documents.
- Lines with other decoders: `containers`, `w3c`; `pushed_lines` for a push that is no
  log.
- Rows: `tables`, from `csv_rows` or `parquet_rows`; `levels` for their level column.
- `otlp_files` makes batches directly.
"""
