"""The HTTP API: a FastAPI application over the components, compatible with Loki.

The routes are in `push`, `query`, `admin` and `lake`; `web_ui` serves the web UI, and
`session` its login. To add a route, write a function with FastAPI's decorators in the
file of its topic. `app/routes.py` lists the routers of a process.

Reading order: the `server` gives requests to `front`, which passes all but pushes on to
FastAPI. `route` wraps every route function: `context` authorizes the caller by the
rules in `auth`, `dependencies` supplies the tenant and the `backends`, and `http` reads
the request and sends the response, which `audited_requests` may log, and
`recorded_queries` describes. Routes put the questions in `topics` to all processes.
`openapi` and `docs` describe the API. `listener` is the interface for servers of other
protocols, such as gRPC and `syslog`.
"""
