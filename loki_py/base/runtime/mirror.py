"""State of the main process that its workers follow, such as reloaded files.

Only the main process reads files and fetches keys. So all processes use the same
limits and tokens, and a new worker starts even while a file is broken.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from loki_py.base.runtime.reloading import Contents


class Reloaded(Protocol):
    """Something that is parsed from files."""

    contents: Contents

    def use(self, contents: Contents) -> None: ...


@dataclass(slots=True)
class Mirror:
    """Immutable values by name. The wiring of each process adds the same names.

    Attributes:
        received: in a worker, the last values of the main process.
    """

    received: dict[str, Any] = field(default_factory=dict)
    _getters: dict[str, Callable[[], object]] = field(default_factory=dict)
    _setters: dict[str, Callable[[Any], None]] = field(default_factory=dict)

    def add[T](
        self, name: str, get: Callable[[], T], use: Callable[[T], None] | None = None
    ) -> None:
        """Add a value; in a worker, `use` is called if it differs from ours."""
        self._getters[name] = get
        if use is not None:
            self._setters[name] = use

    def add_files(self, name: str, source: Reloaded) -> None:
        self.add(name, lambda: source.contents, source.use)

    def values(self) -> dict[str, object]:
        return {name: get() for name, get in self._getters.items()}

    def apply(self, changed: Mapping[str, object]) -> None:
        self.received |= changed
        for name, use in self._setters.items():
            if name in changed and changed[name] != self._getters[name]():
                use(changed[name])
