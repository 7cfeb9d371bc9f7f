"""Analysis of logs, beyond what LogQL queries compute.

`patterns` counts the patterns of lines as they are pushed. `insights` analyzes a sample
of a query's result. `usage` sums what is stored. `saved_views` holds what users share.
"""
