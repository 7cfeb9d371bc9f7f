"""Seeded random parser input: JSON and logfmt with odd keys, values and damage."""

KEYS = [
    *["a", "b", "c", "level", "a_b", "a.b", "a-b", "_entry"] * 3,
    *[
        "",
        " ",
        " a",
        "a\xa0",
        "\u3000b c",
        "é",
        "1a",
        "7",
        "\ufffd",
        "a\x1f",
        "😀",
        "A",
    ],
    *["\\u0061", "a\\n", "a\\\\", "\\x", "\\u005fentry", ".entry", "k" * 15, "k." * 33],
]
STRING_PARTS = [
    *[
        "x",
        "info",
        "twelve bytes",
        "y" * 29,
        " ",
        "a=1",
        "é",
        "日本語",
        "\ufffd",
        "\uffef",
    ]
    * 2,
    *"{}[],:='\n\x00",
    *[
        '\\"',
        "\\\\",
        "\\n",
        "\\/",
        "\\'",
        "\\q",
        "\\u00e9",
        "\\u0000",
        "\\ufffd",
        "\\u12",
    ],
    *["\\ud83d\\ude00", "\\ud83d", "\\ude00"],
]
TOKENS = [
    *["1", "-1.5e3", "true", "false", "null", "12345678901234567890123"] * 4,
    *["NaN", "tru", "nulls", "01", "1\x01", '1"', "1{", "-", "\\", ""],
]
DAMAGE = [*'{}[]",:=\\ \t', "", "", "é", '\\"', "\x01"]


def string(rng):
    parts = rng.choices(STRING_PARTS, k=rng.choice([0, 1, 1, 1, 2, 3, 9]))
    return f'"{"".join(parts)}"'


def space(rng):
    return rng.choice(["", "", "", "", " ", "\n\t "])


def json_value(rng, depth):
    kind = rng.randrange(10 if depth < 4 else 7)
    if kind < 7:
        return string(rng) if kind < 4 else rng.choice(TOKENS)
    if kind < 9:
        return json_object(rng, depth + 1)
    items = [json_value(rng, depth + 1) for _ in range(rng.randrange(4))]
    return f"[{space(rng)}{f',{space(rng)}'.join(items)}]"


def json_object(rng, depth=0):
    members = [
        space(rng).join(["", f'"{rng.choice(KEYS)}"', ":", json_value(rng, depth), ""])
        for _ in range(rng.randrange(7 - depth))
    ]
    return f"{{{','.join(members)}}}"


def logfmt_line(rng):
    def pair():
        value = rng.choice([string(rng), rng.choice(TOKENS), rng.choice(STRING_PARTS)])
        return rng.choice(KEYS) + rng.choice([f"={value}"] * 8 + ["", "="])

    return rng.choice([" ", " ", "\t "]).join(pair() for _ in range(rng.randrange(8)))


def damaged(rng, line):
    """Return the line with a character replaced or inserted, or cut at either end."""
    at = rng.randrange(len(line) + 1)
    changed = line[:at] + rng.choice(DAMAGE) + line[at + rng.randrange(2) :]
    return rng.choice([changed, changed, line[:at], line[at:]])


def lines_of(rng, count):
    """Return random lines, mostly JSON or logfmt; about 40% are damaged."""
    lines = []
    for _ in range(count):
        line = rng.choice([json_object] * 5 + [logfmt_line] * 4 + [_any_value])(rng)
        while rng.random() < 0.4:
            line = damaged(rng, line)
        lines.append(line)
    return lines


def _any_value(rng):
    return json_value(rng, 0)
