"""How components call each other, in one process or across many.

`protocols` and `peer_fragments` define the calls. `replicas` divides a read among the
ingesters that hold the same entries, and `transport` carries calls by gRPC. `proofs`
checks that the members share a store and settings, and can call each other. `loads`
adds up the load of each tenant, and `status` collects the state of all processes.
"""
