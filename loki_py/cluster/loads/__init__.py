"""Add up each tenant's load over all members, for global rates and shards.

Reading order: `board`, `balance`, `state`, `exchange`.
"""
