"""Find timestamps in text, and convert them to unix nanoseconds. Pure.

A timestamp often leaves something open: the order of day and month, the year, the zone.
What is assumed instead is checked against every later timestamp of the file.

Reading order: `formats` (the syntax), `names` (of months and zones), `groups` and
`stamps` (parsed timestamps as columns), `reader` (one format in one file), with
`orders`, `years` and `zones` for the assumptions; `file_times` (all readers of a file).
"""
