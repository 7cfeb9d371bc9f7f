"""Copy a running store, and never make an earlier copy worse.

`command` says what `loki-py backup` copies. An `update` puts new files into `staging`,
and looks for `losses` before it removes old ones. `checks` and `local_checks` verify
single files.
"""
