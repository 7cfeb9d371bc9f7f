"""The assembly of a server process, and the only place that constructs services.

`serve` runs what `wiring` constructs for one of the `targets`, and `stop_deadline`
limits its stop. The `environment` supplies the clock, the servers and the network: the
real ones, or the simulator's. `data_folders`, `container`, `machine` and `memory` adapt
the process to its host.

Every process has a `base`, with `stores`, `security` and its `credentials`, `tenancy`,
`deletion`, `losses`, `notifications`, a `status` and answers to `surveys`.
A single process has an `own_store`.

A component is a row in `targets`, a function that constructs its services and its
backend (`api.backends`), and a row in `routes`. They are `distributor`, `ingester`,
`querier`, `compactor` with the `lake`, `ruler` and `feeder`. Other protocols have
`listeners`.

`member` joins a cluster, `children` are further processes, and `checks` look for what
is wrong. `store_exports` reads a store without a server. `kubernetes` serves the Helm
chart.
"""
