"""The routes that read logs.

The routes are in `queries`, `labels`, `index`, `insights`, `tail`, `export`, `usage`
and `views`; `routers` lists those that workers serve. Responses are built by `encode`,
`numbers`, `stats`, `export_formats` and, for the old API, `legacy`.
"""
