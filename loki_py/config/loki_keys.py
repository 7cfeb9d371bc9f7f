"""Every key of Loki's configuration, and the command-line flag (switch) for each key.

`loki_keys.txt` lists the keys as a tree. Each key has its own line, indented one space
more than the key's section:

    key              a value; its switch is its section's prefix plus its name
    key? / key*      a boolean / a list
    key switch       the switch has another name; `-`: there is none
    key: prefix      a section with an explicit switch prefix; the default is the
                     parent's prefix plus the section's name
    key: @block pre  a section with the keys of `@block`, with `~` replaced by `pre`
    @block pre       the keys of `@block`, inlined into the enclosing section; if not
                     indented, the line starts the definition of the block

The section `only_flags` is not Loki's: it has switches that set no key.

The file is read lazily; it is only needed when Loki's keys or switches are used.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache
from pkgutil import get_data

type Tree = dict[str, Tree]


@dataclass(frozen=True, slots=True)
class Switch:
    """A switch of Loki's command line.

    Attributes:
        key: the key that it sets, `section.key`.
        is_boolean: whether the switch is given alone, or with `=true` or `=false`.
        is_list: whether the value is a comma-separated list.
    """

    key: str
    is_boolean: bool
    is_list: bool


@dataclass(slots=True)
class _Line:
    name: str
    rest: str
    below: list[_Line] = field(default_factory=list)


@cache
def switches() -> Mapping[str, Switch]:
    return {
        name: Switch(key, is_boolean=mark == "?", is_list=mark == "*")
        for key, mark, name in reversed([*_keys_of(_blocks()[""])])
        if name
    }


@cache
def tree() -> Tree:
    """Return Loki's keys as nested dicts."""
    found: Tree = {}
    for key, _, _ in _keys_of(_blocks()[""]):
        section = found
        for part in key.split("."):
            section = section.setdefault(part, {})
    return found


@cache
def _blocks() -> Mapping[str, _Line]:
    text = (get_data(__name__, "loki_keys.txt") or b"").decode()
    root = _Line("", "")
    above = [root]
    for line in text.splitlines():
        name, _, rest = line.strip().partition(" ")
        del above[len(line) - len(line.lstrip()) + 1 :]
        above.append(_Line(name, rest))
        above[-2].below.append(above[-1])
    blocks = {each.name: each for each in root.below if each.name[0] == "@"}
    root.below = [each for each in root.below if each.name[0] != "@"]
    return {**blocks, "": root}


def _keys_of(
    section: _Line, above: str = "", prefix: str = "", reference: str = ""
) -> Iterator[tuple[str, str, str]]:
    """Yield each key with its type mark (`?`, `*` or "") and switch name (or "").

    Args:
        reference: what `~` stands for.
    """
    for line in section.below:
        name = line.name.rstrip(":?*")
        key, own = f"{above}{name}", f"{prefix}.{name.replace('_', '-')}"
        block, _, into = line.rest.partition(" ")
        if line.name[0] == "@":
            block_of = _blocks()[line.name]
            yield from _keys_of(block_of, above, block_of.rest, line.rest)
        elif line.name[-1] != ":":
            switch = "" if line.rest == "-" else line.rest or own
            yield key, line.name[len(name) :], _joined(switch, reference)
        elif block[:1] == "@":
            block_of = _blocks()[block]
            yield from _keys_of(block_of, f"{key}.", block_of.rest, into)
        else:
            yield from _keys_of(line, f"{key}.", line.rest or own, reference)


def _joined(switch: str, reference: str) -> str:
    return switch.replace("~", reference).lstrip(".")
