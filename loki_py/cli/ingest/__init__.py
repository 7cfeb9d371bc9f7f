"""The commands that send logs.

`push` sends lines as they come. `import_commands` loads existing logs, with `importer`
and `loki_import`.
"""
