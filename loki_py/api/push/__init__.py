"""The routes that accept entries. They bypass FastAPI, whose cost per request is high.

Reading order: `handler`, `bodies`, `large_bodies`, `backfill`, then `otlp` for OTLP
over HTTP. OTLP over gRPC is in `otlp_grpc`, `otlp_grpc_server` and
`otlp_grpc_listener`.
"""
