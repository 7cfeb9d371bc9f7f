"""Run stages on the shapes of lines instead of the lines. Pure.

A `rule` runs a stage's own kernel on each shape, and *doubts* every variable whose
value might change the result. Stored variables are then filled in, and rows with any
other doubt are read. `match_rule`, with `automata`, and `parser_rules` have the rules
and their arguments. `query` applies them to the rows of a scan.
"""
