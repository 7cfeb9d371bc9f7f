"""Pipeline stages on frames; each is a row in `pipeline.STAGES`.

Reading order: `stage` (what a stage is given and must do), `pipeline`, `search` (lines
that readers skip); filters: `line_filter`, `label_filter`, with `regex`, `addresses`
and `conversions`; parsers: `fields` (the kernels), `extraction` (from fields to
labels), `parsers` (json, logfmt, unpack), `captures` (regexp, pattern), `promoted`
(fields that packs store as columns); the rest: `formats` (templates), `drop_keep`,
`unwrap`. `label_cells` holds extracted labels.
"""
