"""Wire formats: decode and encode what clients and components send.

From clients: `push`, `otlp` and `syslog`. They share `bodies`, `label_text`,
`label_cache`, `timestamps`, `metadata` and `text`.

Between processes: `messages`, `payloads` and `group_messages`.

With other systems: `remote_write` for Prometheus, and `flight_data` for Arrow Flight;
both use `proto_parts`.
"""
