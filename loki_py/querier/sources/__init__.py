"""List the fragments that match a scan, with their metadata; no entry is read.

Reading order: `index`, `pack_readers`, `packs`, `catalog`, `federation`.
"""
