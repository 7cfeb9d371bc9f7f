"""Indexes that find streams and chunks by labels and time.

Reading order: `postings` (live streams), `label_texts`, `series`, `files`,
`chunk_table` (flushed chunks), `inspect`.
"""
