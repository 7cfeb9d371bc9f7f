"""The command line: `loki-py` and its commands.

Reading order: `main`; `loki_switches` and `settings` for `serve`. Commands that query a
server are built on `loki_py.client`: `options`, `connection`, `client_commands` and
`query_commands` define them, `runner` queries the server or the `stdin_client`, `parts`
splits long ranges, `follow` and `live` show a tail, `push` pushes; `printing`,
`times` and `inert` format the output. `inspect_commands` and `inspect_wal` show files,
`index_commands` checks a store and repairs its index, `import_commands`, `importer` and
`loki_import` import logs, `delete_commands` delete lines, `rules_commands` manage
rules, `new_token` makes tokens, `explain` prints the plan of a query, `context_lines`
the lines around its matches, `insight_commands` what a sample of it shows.
`sql_commands` runs SQL.
"""
