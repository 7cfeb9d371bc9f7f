"""A fake push backend, for testing routes that only forward pushes."""


class Pushes:
    """Records each push, or raises `error` if it is set."""

    def __init__(self, error=None):
        self.error = error
        self.received = []

    async def push(self, tenant, body, *, push_format, policy, origin):
        batch = await body.decoded()
        if self.error is not None:
            raise self.error
        self.received.append((tenant, batch.line.to_pylist(), push_format))
