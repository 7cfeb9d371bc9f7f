"""Pipeline stages on frames: a file each, a row each in `pipeline.STAGES`.

Reading order: `stage` (what a stage is told and must do), `pipeline`, `search`
(what readers leave out); filters: `line_filter`, `label_filter`, with
`regex`, `addresses` and `conversions`; parsers: `extraction` (from
what is found to labels), `line_bytes` (all lines as bytes, where they lie);
`json_fields`, with `json_plain` (plain lines), `json_paths` (others) and `json_scan`
(one line); `logfmt_fields`, with `logfmt_scan` (one line); `captures`, `unpack`;
`promoted` (fields that packs keep as columns or count);
the rest: `formats` (templates), `drop_keep`, `unwrap`.
"""
