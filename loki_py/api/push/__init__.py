"""The routes that accept entries. They bypass FastAPI, whose cost per request is high.

Reading order: `handler`, `bodies`, `large_bodies`; `backfill`; `otlp` over HTTP;
`otlp_grpc`, served by `otlp_grpc_server` and `otlp_grpc_listener`.
"""
