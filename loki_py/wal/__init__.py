"""The log that is replayed after a crash.

Reading order: `records`, `segment`, `segment_file`, `log`, `mapped_file`, `replay`,
`paced_writes`, `folders`.
"""
