"""Add up each tenant's load over all members, for global rates and shard sizes.

Reading order: `meter`, `board`, `exchange`.
"""
