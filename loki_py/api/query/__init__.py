"""The routes that read logs.

Routes: `queries`, `labels`, `index`, `insights`, `tail`. Their responses: `encode`,
`numbers`, `stats`, and `legacy` for the old API.
"""
