"""Files and system calls. Everything here blocks.

Reading order: `resources`, `linux`, `folders`, `durable_files`, `mapped_file`,
`child_process`, `shared_memory`, `authorities`, `ownership`, `listening`, `extras`.
"""
