"""The write-ahead log, which is replayed after a crash.

Reading order: `records`, `segment`, `segment_file`, `log`, `replay`, `old_records`.
"""
