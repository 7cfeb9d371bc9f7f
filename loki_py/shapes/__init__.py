"""Shapes: lines in which marks stand for numbers, ids and other variables. Pure.

`masked` is what `shaping` makes of lines, and `encoding` stores it in a pack. A query
joins each `block` into a `dictionary`, and works on its `texts`. `alphabets` say what a
variable can be.
"""
