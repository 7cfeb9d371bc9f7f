"""The bodies of Loki's push API.

The `decoder` chooses between `json` and `proto`, whose kernels make `columns`. `advice`
names the mistake in a refused body. `arrow` decodes a push over Flight, and `encoding`
makes the bodies of imports.
"""
