"""What a line says without its variables. Patterns are counted and filtered by this.

Reading order: `masking` finds and masks a line's message, `keys` adds its error with
the help of `exceptions`, and `templates` matches the results.
"""
