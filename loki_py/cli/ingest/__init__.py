"""The commands that send logs.

`push` sends lines as they are read. `import_commands` imports existing logs, using
`importer`, `import_preview` and `loki_import`.
"""
