"""The commands that operate a store.

`delete_commands`, `rules_commands`, `index_commands`, `inspect_commands` with
`inspect_wal`, `sql_commands`, `new_token`.
"""
