"""The claims of other ingesters; see `ring.claims`, and `ingester.own_claims`.

`reader` looks them up for reads that would fail otherwise. `cleaner` withdraws those
that a restored etcd may have outdated, and deletes those of disks that are gone.
"""
