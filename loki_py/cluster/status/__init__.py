"""The status of all processes, from any one of them.

`rings` knows the `members`, and their `ring_status` says what is wrong with the
cluster. `service` asks them, and they answer in `calls`; processes without an ingester
use the `relay`. `tenants` says whom absent ingesters affect. `overview` turns all that
into one list of problems. `surveys` carry other questions, and commands, to all.
"""
