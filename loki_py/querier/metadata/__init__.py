"""Requests about entries that are not queries: volumes, statistics, detected fields.

Reading order: `service`, `volume`, `detected_fields`.
"""
