"""Calls between processes, over gRPC.

Reading order: `grpc_names`, `grpc_calls`; `grpc_server`, `dispatch` and
`ingester_calls` serve calls; `grpc_client` and `pool` make them. `call_streams` carries
the small ones. `tail_calls` has both ends of a subscription. `network` opens the
connections.
"""
