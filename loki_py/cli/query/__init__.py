"""The commands that read logs.

`commands` defines `query` and `tail`. `runner` sends the query to a server or to the
`stdin_client`, and `printing` formats the result. Options with a module of their own:
`parts`, `context_lines`, `explain`, `follow`, `live`. `insight_commands` has `changes`,
`patterns` and `top-values`.
"""
