"""Pipeline stages; each declares its `Effects` and is listed in `registry`.

Reading order: `stage` (the interface), `pipeline`, `search` (skipping stored lines).

Filters: `line_filter` and `label_filter`, with `regex`, `open_ends`, `addresses`,
`conversions` and `pattern_filter`.
Parsers: `parsers` (json, logfmt, unpack) and `captures` (regexp, pattern) call the
kernels in `fields`; `extraction` turns fields into labels, held as `label_cells`.
Others: `formats` (templates),
`drop_keep`, `decolorize`, `unwrap`.
"""
