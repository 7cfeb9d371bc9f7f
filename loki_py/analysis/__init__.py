"""What the store finds out about logs without being asked for it in LogQL.

`patterns` counts the patterns of lines as they are pushed. `insights` analyzes a sample
of a query's result.
"""
