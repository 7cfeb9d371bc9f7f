"""Offer a tenant's packs to other query engines, as a table without duplicates.

The table is a view of the live index. The compactor publishes a snapshot of it after
each change, and everything else reads the newest snapshot.

Reading order: `table` defines the contents of a snapshot, `selection` chooses its
packs, and `snapshots` locates it in the store. `publishing` writes snapshots, which
`iceberg` encodes. `sink` copies the table to ClickHouse using `clickhouse`.
"""
