"""Wire formats: decode and encode what clients and components send.

Reading order: `bodies`, `push`, `push_json`, `push_columns`, `push_proto`,
`push_advice`, `push_encoding`, `label_text`, `label_cache`, `timestamps`, `metadata`,
`text` for pushes; `otlp`, `otlp_json`, `otlp_json_forms`, `otlp_proto`, `otlp_values`,
`otlp_batch`, `otlp_responses` for OpenTelemetry; `remote_write` for Prometheus;
`proto_parts` for protobuf encoding; `messages`, `payloads` and `group_messages` for
calls between processes. `flight_data` and `push_arrow` are for Arrow Flight, and
`syslog_frames` and `syslog_messages` decode syslog.
"""
