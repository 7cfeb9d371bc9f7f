"""The command line: `loki-py` and its commands.

`main` is the entry point, and `cpu` refuses unsupported CPUs. The command `serve` also
uses `settings` and `loki_switches`. `client_commands` lists the commands that call a
server. Those commands are implemented in `query`, `ingest`, `admin` and `mcp`, and
share `options`, `connection`, `times` and `terminal`. `health` needs no client.
"""
