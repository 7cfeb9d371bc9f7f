"""Analysis of logs, beyond what LogQL queries compute.

`scans` reads all lines of a query or a share of them. `patterns` groups and counts
those lines, and `insights` analyzes a sample. `usage` sums what is stored.
`saved_views` holds what users share.
"""
