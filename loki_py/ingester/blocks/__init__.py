"""Entries in block files on the ingester's disk; `chunks.block` has their format.

The `cutter` writes a generation to a file. The `store` tracks the files, and its
`flush_records` say which are flushed. Queries read `fragments`, with the help of
`pack_copies`. `damaged_files` erases what cannot be read. `unflushed` reads the folder
from another process.
"""
