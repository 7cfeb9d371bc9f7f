"""Move entries to the object store, and then remove their local copies.

The `scheduler` decides when the `flusher` writes a tenant's packs. Block files then
stay in the `hot_tier`, and go only after the `audit` has run its `checks` of the store.
`eviction` removes them early, for deletions and for `idle_streams`. An ingester that
leaves makes a `handover` of its small chunks.
"""
