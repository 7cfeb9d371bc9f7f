"""Start real servers on loopback, for `scripts/cluster`, the tests and the benchmarks.

`programs` starts a server on one of the `ports`: `etcd`, `minio` or `memcached`.
`member` is a process of loki_py, and `cluster` all of them together. `scripts/cluster`
is `command`, which uses `install` and then runs `demo` or `session`.
`conda_forge` gets what Debian lacks.
"""
