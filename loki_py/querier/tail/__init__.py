"""Follow a log query: its stored entries, then new ones as they arrive.

Reading order: `service`, `entries`, `replicated_feed`.
"""
