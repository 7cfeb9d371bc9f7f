"""Metadata requests: volumes, index statistics, and detected labels and fields.

Reading order: `service`, `volume`, `detected_fields`.
"""
