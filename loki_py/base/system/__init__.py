"""Files and system calls. Everything here blocks.

Reading order: `resources`, `linux`, `mounts`, `folders`, `durable_files`,
`file_errors`, `mapped_file`, `child_process`, `shared_memory`, `authorities`,
`ownership`, `listening`, `extras`, `image`.
"""
