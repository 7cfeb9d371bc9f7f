"""Stored entries, and the state of one entry in a pipeline."""

from dataclasses import dataclass, field


@dataclass(frozen=True)
class Entry:
    """One stored line; `stream` and `metadata` are dicts of strings."""

    stream: dict
    timestamp_ns: int
    line: str
    metadata: dict = field(default_factory=dict)


class Row:
    """An entry in a pipeline: its line, and its stream, metadata and parsed labels."""

    def __init__(self, entry):
        self.entry = entry
        self.line = entry.line
        self.stream = dict(entry.stream)
        self.metadata = {
            (f"{name}_extracted" if name in entry.stream else name): value
            for name, value in entry.metadata.items()
            if value
        }
        self.parsed = {}
        self.error = None
        self.details = None
        self.preserved = False
        self.required = None

    def is_complete(self):
        """Return whether parsers have set all labels that the query requires."""
        return bool(self.required) and self.required <= self.parsed.keys()

    def get(self, name):
        """Return a label's value from any category, or None if the label is missing."""
        if name == "__error__":
            return self.error
        for labels in (self.parsed, self.metadata, self.stream):
            if name in labels:
                return labels[name]
        return None

    def labels(self):
        """Return all categories in one map; errors are labels too."""
        shown = {**self.stream, **self.metadata, **self.parsed}
        if self.error is not None:
            shown["__error__"] = self.error
        if self.details is not None:
            shown["__error_details__"] = self.details
        return shown

    def set(self, name, value):
        """Set a parsed label, overriding any other label with that name."""
        self.metadata.pop(name, None)
        self.parsed[name] = value

    def remove(self, name):
        for labels in (self.parsed, self.metadata, self.stream):
            labels.pop(name, None)

    def fail(self, kind, details=None):
        """Set the row's error labels."""
        self.error = kind
        if details is not None:
            self.details = details

    def name_for(self, name):
        """Return the name for a parsed label, with `_extracted` if it is in use."""
        taken = name in self.entry.stream or name in self.metadata
        return f"{name}_extracted" if taken else name
