"""Requests and responses, independent of any route.

Requests: `path_prefix`, `sockets`, `requests`, `parameters`, `partial`, `bodies`.
Responses: `responses`, `errors`, `pages`, `sending`.
"""
