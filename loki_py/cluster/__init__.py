"""How components call each other, in one process or across many.

`protocols` defines the calls. `replicas` divides a read among the ingesters that hold
the same entries, and `transport` carries calls by gRPC.
"""
