"""The routes that read logs.

The routes are in `queries`, `labels`, `index`, `insights`, `tail`, `usage` and `views`;
`routers` lists those that workers serve. Responses are built by `encode`, `numbers`,
`stats` and, for the old API, `legacy`.
"""
