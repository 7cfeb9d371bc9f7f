"""Follow a log query: its stored entries, then new ones as they arrive.

Reading order: `service`, `hub`, `entries`, `ticks`, `replicated_feed`.
"""
