"""The routes that read logs.

The routes are in `queries`, `labels`, `index`, `insights` and `tail`. Their responses
are built by `encode`, `numbers`, `stats` and, for the old API, `legacy`.
"""
