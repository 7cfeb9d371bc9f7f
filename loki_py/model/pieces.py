"""The former name of `checkpoints.checkpoint`, until its last user has moved."""

from loki_py.model.checkpoints import checkpoint as next_piece

__all__ = ["next_piece"]
