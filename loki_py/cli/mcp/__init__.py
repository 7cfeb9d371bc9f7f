"""`loki-py mcp`: a read-only server of the Model Context Protocol, for assistants.

`command` starts the `server`, which offers the `tools` and `sql`. They turn their
arguments into a `selection`, call the public client, and return short `results`. Only
`server` imports the SDK, which is an extra.
"""
