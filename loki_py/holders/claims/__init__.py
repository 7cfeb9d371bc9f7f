"""Whose unflushed entries a holder may have, and from what timestamp on.

`desc` has the rule. Claims are `keys` in etcd, and count only with their `vouchers` in
the object store. An ingester writes its `own` as its `ledger` decides, during pushes
and from its `keeper`. The `reader` looks claims up for reads that would fail otherwise.
The `cleaner` withdraws those that a restored etcd may have outdated, and deletes those
of disks that are gone.
"""
