"""The HTTP server: uvicorn with our limits, and FastAPI.

`http_server` listens, and `http_protocol` and `websockets` limit its connections.
`application` builds FastAPI from the routers. `health_socket` serves the image's check.
"""
