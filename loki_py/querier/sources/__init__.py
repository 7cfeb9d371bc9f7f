"""List the fragments that match a scan, with their metadata; no entry is read.

Reading order: `index`, `packs`, `copy_reader`, `catalog`, `federation`.
"""
