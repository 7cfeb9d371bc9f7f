"""The commands that read logs.

`commands` defines `query` and `tail`. `runner` sends the query to a server or to the
`stdin_client`, and `printing` formats the result. `parts`, `context_lines`, `explain`,
`follow` and `live` each implement a group of options. `insight_commands` defines
`changes`, `patterns` and `top-values`. `sql` runs SQL, and `sql_output` prints it.
"""
