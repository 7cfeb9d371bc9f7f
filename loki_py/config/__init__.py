"""The configuration schema, and the parsing of configuration files.

Reading order: `scalars`, `redaction`, `units`, `zones`, `validation_errors`,
`sections`; `otlp`, `ruler_schema`, `limits`; `schema` and its section modules
`grpc_schema`, `ring_schema`, `security_schema`, `storage_schema` (with `azure`),
`cache_schema`, `feeder_schema`, `lake_schema`, `syslog_schema`;
`expansion`, `yaml_text`, `key_paths`, `loki_keys`, `loki_refusals`, `loki_storage`,
`loki_files`, `loader`, `runtime_files`. `overrides` and `certificates` reload files
while the process runs.
"""
