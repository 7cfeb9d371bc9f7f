"""Make the shapes of lines, when a pack is written. Pure.

`shaper` chooses how much `masking` hides, and falls back to `outlines`. `columns`
chooses the variables whose values are stored, by the ranks in `names`.
"""
