"""Recognize text that a spreadsheet would evaluate; such a cell gets an apostrophe."""

FORMULA = r"^[=+\-@\t\r]"

NEGATIVE_NUMBER = r"^-[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]+)?$"
"""Begins like a formula, but is left as it is."""
