"""Offer a tenant's packs to other query engines, as a table without duplicates.

The table is a view of the live index. The compactor publishes a snapshot of it after
each change, and everything else reads the newest snapshot.

Reading order: `table` says what a snapshot holds, `selection` chooses its packs, and
`snapshots` says where it is stored. `publishing` writes it with `iceberg`. `sql`
queries it. `sink` has `clickhouse` copy it. `extra` checks that the optional libraries
are installed.
"""
