"""Which instances exist, and which of them own a stream.

Start with `lookup`: the owners of a token, and their quorum. It works on the members of
`desc`, whose stored form is in `encoding`. An instance chooses its `tokens`, and
`shards` gives each tenant a part of the ring.

The ring is shared through `kv`, which is etcd. A process has its `settings` and its
`identity`. The `lifecycler` maintains its entry, and `heartbeats` keep that alive; they
also compare the `clocks`. A `watcher` feeds a `mirror` of the members, or any other
`key_mirror`.

Who may still have entries is the subject of the package `holders`.
"""
