"""Hides pandas from the servers that tests start, as in a user's installation.

pyarrow imports it if it is installed, which adds a tenth to the cost of each start.
"""

raise ModuleNotFoundError("No module named 'pandas'", name="pandas")
