"""Run SQL on exports of LogQL queries, with DuckDB in this process.

Start with `database`. It finds what a statement needs of each table (`statement`, with
`syntax` and `conditions`), fetches that (`tables`, `fetching`), and gives the columns
their types (`column_types`, `text_uses`). `engine` imports DuckDB, and `failure` has
the error.
"""
