"""Calls between processes, over gRPC.

Reading order: `grpc_names`, `grpc_calls`; `grpc_server` and `ingester_calls` serve
calls; `grpc_client`, `push_calls` and `pool` make them. `network` opens the
connections.
"""
