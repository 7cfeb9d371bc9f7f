"""Add structured metadata that is found in the lines. Pure.

`discovery` adds `detected_level`, which `levels` finds by the `level_words`.
`generic_fields` copies the fields that a tenant has configured.
"""
