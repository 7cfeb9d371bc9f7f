"""Insights: the top values and patterns of a log query, and what changed in it.

Reading order: `service` draws random rows with a `reservoir`, and `sample` turns the
rows into tables. `fields`, `patterns` and `changes` compute the results from the
tables, with the help of `templates` and `features`. `conditions` prints the LogQL
filter for each result.
"""
