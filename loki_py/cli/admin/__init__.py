"""The commands for administering a store.

The modules are `status_commands`, `usage_commands`, `delete_commands` with
`dry_deletes`, `rules_commands`, `index_commands`, `backup_command`, `new_token`, and
`inspect_commands` with its helper `inspect_wal`.
"""
