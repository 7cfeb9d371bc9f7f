"""Random lines that share shapes, and queries that are made to fit them closely.

A *template* is a line with holes. Each hole has a few kinds of values, some of which
break its format. Queries take their needles from the lines, at any position.
"""

import json
import re

NAMES = ("a", "b", "status", "a_b", "k8s", "_1", "level", "app", "e")
KEYS = (*NAMES, "a.b", "a1b", "1", "é", "a ", "x", "__error__")
WORDS = (
    "error", "bad", "face", "Added", "x", "ms", "0x", "GET", "true", "null", "ok", "K",
    "\u212a", "\u017f", "é", "ошибка", "错误", "\ufffd", "\u2003", "_", "ue",
    "dead-beef",
)  # fmt: skip
SYMBOLS = (
    *" \t\n\x7f=\"\\{}[],:.-/'<>", "  ", '="', '\\"', "\\\\", "\\n", "\\u00",
    "\\u00e9",
    "\\u", "\\ud83d", "\\ude00", "\\ud83d\\ude00", "\\ufffd",
    "\\x", " a=", " status=5 ",
)  # fmt: skip
MARKS = ("\U00100000", "\U00100001", "\\udbc0\\udc00", "\\uDBC0\\uDC01")
NUMBERS = ("007", "1.2.3", "-1", "1e5", "1-2", "1:a", "a1", "0.5", "12", "3", "1e", "0")
ATOMS = (
    r"\d", r"\w", r"\S", r"\s", r"\D", r"\W", ".", "[^ ]", '[^"]', "[a-z]", "[0-9a-f]",
    r"[\d.]", "[^é]", "[ж-я]", "[[:alpha:]]", "[0-4]", "(?s:.)", r"(?:\w+ ?)",
)  # fmt: skip
REPEATS = ("+", "+", "+", "*", "+?", "*?", "?", "", "{2}", "{1,3}", "{2,}")


def _text(rng, symbols):
    return "".join(rng.choices([*WORDS, *NUMBERS, *symbols * 9], k=rng.randint(1, 3)))


def _hole(rng):
    """Return a function that draws the values of one variable."""
    symbols = rng.sample(SYMBOLS, rng.choice([0, 0, 1, 2]))
    return rng.choice([
        lambda: str(rng.choice([200, 404, 500])),
        lambda: str(rng.randrange(10 ** rng.randint(1, 4))),
        lambda: f"{rng.getrandbits(rng.choice([4, 16, 64])):x}",
        lambda: f"{rng.randrange(20)}.{rng.randrange(9)}{rng.choice(['ms', 's'])}",
        lambda: rng.choice(NUMBERS),
        lambda: rng.choice(WORDS),
        lambda: _text(rng, symbols),
    ])  # fmt: skip


def _phrase(rng):
    parts = [_hole(rng), _hole(rng), _hole(rng), rng.choice(WORDS), " "]
    return rng.sample(parts, rng.choice([1, 1, 1, 2, 4]))


def _key(rng):
    return _hole(rng) if rng.random() < 0.04 else rng.choice(KEYS)


def _object(rng, depth=0):
    parts = ["{"]
    for number in range(rng.randint(1, 4)):
        values = [['"', *_phrase(rng), '"']] * 4 + [[_hole(rng)], ["1", _hole(rng)]]
        values += [
            ["[", _hole(rng), "]"],
            _object(rng, depth + 1) if depth < 1 else "1",
        ]
        parts += ["," * bool(number), '"', _key(rng), '"', rng.choice([":", ": "])]
        parts += rng.choice(values)
    return [*parts, "}"]


def _words(rng, *, named):
    parts = []
    for _ in range(rng.randint(1, 6)):
        left, right = rng.choice([("", ""), ("", ""), '""', '""' if named else "[]"])
        name = [_key(rng), "="] if named and rng.random() < 0.8 else []
        parts += [" ", *name, left, *_phrase(rng), right]
    return parts[1:]


def _template(rng):
    parts = (
        _object(rng) if rng.random() < 0.4 else _words(rng, named=rng.random() < 0.6)
    )
    for _ in range(rng.choice([0, 0, 1, 3])):
        odd = rng.choice(rng.choice([SYMBOLS] * 9 + [MARKS, [_hole(rng)], [""]]))
        at = rng.randrange(len(parts))
        parts[at : at + rng.randint(0, 1)] = [odd]
    return parts


def lines_of(rng, count):
    templates = [_template(rng) for _ in range(count // 12 + 1)]
    chosen = rng.choices([*templates * 5, []], k=count)
    return ["".join(p if isinstance(p, str) else p() for p in each) for each in chosen]


def _quoted(text):
    return json.dumps(text, ensure_ascii=False)


def _escaped(text):
    return re.sub(r"[.+*?()|\[\]{}^$\\]", r"\\\g<0>", text)


def _needle(rng, line, length_max=8):
    at = rng.randrange(len(line) + 1)
    return line[at : at + rng.randint(1, length_max)] or rng.choice(WORDS)


def _regexp(rng, line, names=()):
    """Return an expression for a part of the line, with classes for some tokens."""
    parts = []
    for token in re.findall(r"\w+|.", _needle(rng, line, 20), re.DOTALL):
        general = rng.choice(ATOMS) + rng.choice(REPEATS)
        own, other = _escaped(token), rng.choice(WORDS)
        kinds = [own, general, f"(?:{own}|{other})", rf"\b{own}", rf"{general}\b"]
        parts += rng.choices(kinds, [8, 10 if token.isalnum() else 2, 1, 0.4, 0.4])
    for name in names:
        at = rng.randrange(len(parts))
        parts[at] = f"(?P<{name}>{parts[at]}){rng.choice(['', '', '', '?', '+'])}"
    start = rng.choice(["", "", "", "(?i)", "^", "^.*", r"^\S+ ", "(?i)^x|", "(?m)^"])
    return start + "".join(parts) + rng.choice(["", "", "", "", "$", ".*", "|error"])


def _pattern(rng, line, names=()):
    cuts = sorted(rng.choices(range(len(line) + 1), k=rng.randint(2, 4)))
    literals = [line[at : at + rng.randint(1, 3)] or " " for at in cuts]
    literals = [rng.choice([each, each, " "]) for each in literals]
    literals[0] = rng.choice(["", "", line[:2]])
    captures = rng.sample([*names, *"_" * (len(cuts) - len(names))], len(cuts))
    text = "".join(f"{a}<{b}>" for a, b in zip(literals, captures, strict=True))
    return text + rng.choice(["", "", line[-2:]])


def line_filter_of(rng, lines):
    symbol, term = rng.choice([("=", _needle), ("~", _regexp), (">", _pattern)])
    terms = [term(rng, rng.choice(lines)) for _ in range(rng.choice([1, 1, 1, 2]))]
    return f"{rng.choice('||!')}{symbol} {' or '.join(map(_quoted, terms))}"


def parser_of(rng, lines, names):
    line, (one, other) = rng.choice(lines), names
    paths = [*NAMES, "a.b", "a[0]", '["a.b"]', "[0]", "b.status"]
    first, second = map(_quoted, rng.sample(paths, 2))
    return "| " + rng.choice([
        "json", "json", "logfmt", "logfmt", "json | logfmt", "logfmt | json",
        "logfmt --keep-empty", f"json {one}={first}, {other}={second}", f"json {one}",
        f'logfmt {one}, {other}="{rng.choice(NAMES)}"',
        *[f"pattern {_quoted(_pattern(rng, line, names))}"] * 3,
        *[f"regexp {_quoted(_regexp(rng, line, names[: rng.randint(1, 2)]))}"] * 4,
    ])  # fmt: skip


def stages_of(rng, lines):
    """Return a pipeline, nearly always a valid one, and two labels for it."""
    one, other = names = rng.sample(NAMES, 2)
    stages = [line_filter_of(rng, lines) for _ in range(rng.choice([0, 0, 0, 1, 1, 2]))]
    for _ in range(rng.choice([0, 0, 1]) if stages else rng.choice([1, 1, 1, 2])):
        stages.append(parser_of(rng, lines, names))
        later = [
            f"| {one} >= 300", f'| {other}!=""', f'| {one}=~"[0-4].*|.*e.*"',
            f"| {one} < 5s or {other} > 3", '| __error__=""', "| drop __error__",
            f"| keep {one}", f"| drop {one}", f"| label_format {one}={other}",
            f"| label_format {one}=`{{{{.{other} | upper}}}}`",
        ]  # fmt: skip
        stages += rng.sample(later, rng.choice([0, 0, 0, 1, 2]))
    if rng.random() < 0.1:
        stages.append(f'| {other}!="x" | decolorize | e="1"')
    return " ".join(stages), names
