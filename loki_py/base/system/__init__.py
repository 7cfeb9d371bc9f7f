"""Files and system calls. Everything here blocks.

Reading order: `linux`, `folders`, `paced_writes`, `mapped_file`, `worker`, `extras`.
"""
