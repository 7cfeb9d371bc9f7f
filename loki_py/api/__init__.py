"""HTTP: a FastAPI application over the components, with Loki's errors and formats.

To add a route, write a function with FastAPI's decorators in the file of its topic:
`query`, `labels`, `index`, `insights`, `tail`, `deletes`, `rules`, `ring`, `compactor`,
`feeder`, `admin`. `parameters` has what several routes take, `dependencies` the tenant
and the `backends` that a function may depend on. `app/routes.py` lists the routers of a
process.

Reading order: `front` is where requests arrive, with `path_prefix`, `sockets` and
`sites`; `server` has the routes. `route` is what happens around each function:
`context` admits the caller (`access`, `tenants`, `tokens`, `audit`), `requests` reads
the parameters, `errors` are turned into `responses`, and `sending` sends them.
`encode`, `numbers`, `stats`, `rule_status`, `legacy`, `ring_pages` and `pages` print
results. `openapi` and `docs` describe it all. `web_page` serves the web UI, whose files
are in `ui/`; `cookies` stores its user's token.

Pushes do not go through FastAPI: `push`, `backfill`, `otlp` and `otlp_grpc` (served by
`otlp_grpc_listener` and `otlp_grpc_server`) take them, with `bodies`, `push_bodies` and
`large_bodies`. `context` is what the API needs of the process.

For the lake, `iceberg` is the catalog, and `flight` listens for Arrow Flight.
"""
