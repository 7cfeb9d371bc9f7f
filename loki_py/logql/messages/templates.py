"""Templates: masked texts with wildcards, and how they are written and matched. Pure.

A query spells each mark as a placeholder, as in `order <#> paid by <_>`.
"""

import re

from loki_py.logql.literals import TextInvalid
from loki_py.logql.messages.keys import ERROR_MARK
from loki_py.logql.messages.masking import COLOUR_MARK, REST_MARK, VARIABLE_MARK
from loki_py.model.matchers import literal_regex

TEMPLATE_CHARS_MAX = 5_000
WILDCARDS_MAX = 400

WORD_MARK = "\U0010fffa"
ANY_MARK = "\U0010fff8"

NAME_CHARS_MAX = 3
"""In a script without spaces, this many characters between separators are a word."""

_UNSPACED = (
    "\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u2e80-\u2fdf\u3005-\u3007\u3040-\ua4cf"
    "\uf900-\ufaff\uff66-\uff9f\U00020000-\U0003ffff"
)
_SEPARATORS = (
    r' \t\r\n\f"=,;()\[\]{}\\'
    "\u3000-\u3004\u3008-\u301f\uff01-\uff0f\uff1a-\uff1f"
    f"{REST_MARK}{COLOUR_MARK}{ERROR_MARK}"
)
UNSPACED = f"[{_UNSPACED}]"
"""A character of a script without spaces, such as Chinese, Japanese or Thai."""

LETTER = f"[^{_SEPARATORS}{_UNSPACED}]"

WORD = re.compile(
    f"({LETTER}+|(?<![^{_SEPARATORS}]){UNSPACED}{{1,{NAME_CHARS_MAX}}}(?![^{_SEPARATORS}]))"
)
"""What a wildcard can stand for. Longer text without spaces is always fixed."""

_PLACEHOLDERS = {
    VARIABLE_MARK: "<#>",
    WORD_MARK: "<_>",
    ANY_MARK: "<*>",
    REST_MARK: "<...>",
    ERROR_MARK: "<error>",
    COLOUR_MARK: "<color>",
}
_ESCAPED = "<<>"
_MARKS = {text: mark for mark, text in _PLACEHOLDERS.items()} | {_ESCAPED: "<"}
_PLACEHOLDER = re.compile("|".join(map(re.escape, _MARKS)))
_BESIDE_UNSPACED = re.compile(f"(?<={UNSPACED}){WORD_MARK}|{WORD_MARK}(?={UNSPACED})")
_WILDCARDS = str.maketrans(
    {WORD_MARK: f"(?:{LETTER}+|{UNSPACED}{{1,{NAME_CHARS_MAX}}})", ANY_MARK: "(?s:.*)"}
)
_IN_LINES = str.maketrans(
    {
        VARIABLE_MARK: r"\S+",
        WORD_MARK: r"\S+",
        ANY_MARK: ".*",
        REST_MARK: ".*",
        COLOUR_MARK: r"(?:\x1b|\\+(?:u001[bB]|x1b))\[[0-9;]*[mK]",
        "\n": r"\n",
        "\r": r"\r",
        "\t": r"\t",
    }
)
_ASCII = re.compile(r"[ -~]+")
_NOT_ASCII = re.compile("[\x80-\U000fffff]+")


def printed(template: str) -> str:
    """Return a template as the argument of `pattern()`."""
    escaped = _PLACEHOLDER.sub(lambda found: _ESCAPED + found[0][1:], template)
    return escaped.translate({ord(mark): text for mark, text in _PLACEHOLDERS.items()})


def parse_template(text: str) -> str:
    """Return the template of an argument of `pattern()`. Raises: TextInvalid."""
    template = _PLACEHOLDER.sub(lambda found: _MARKS[found[0]], text)
    if len(template) > TEMPLATE_CHARS_MAX:
        raise TextInvalid(f"a pattern has more than {TEMPLATE_CHARS_MAX} characters")
    if template.count(WORD_MARK) + template.count(ANY_MARK) > WILDCARDS_MAX:
        raise TextInvalid(f"a pattern has more than {WILDCARDS_MAX} wildcards")
    return template


def key_regex_of(template: str) -> str:
    """Return the regex, for Polars, of exactly the masked texts of a template."""
    escaped = _BESIDE_UNSPACED.sub(lambda _: f"{LETTER}+", literal_regex(template))
    return f"^{escaped.translate(_WILDCARDS)}$"


def required_text_of(template: str) -> str:
    """Return a string that each line with this template has; it may be empty."""
    message, _, _ = template.partition(ERROR_MARK)
    # After a wildcard for any text, the error may have begun.
    return str(max(_ASCII.findall(message.partition(ANY_MARK)[0]), key=len, default=""))


def regex_of(template: str) -> str:
    """Return an RE2 expression for the unmasked texts of a template, and some more."""
    regex = _NOT_ASCII.sub(_raw_or_escaped, literal_regex(template)).translate(
        _IN_LINES
    )
    return f"(?s:{regex})" if {REST_MARK, ANY_MARK} & {*template} else regex


def _raw_or_escaped(found: re.Match[str]) -> str:
    units = found[0].encode("utf-16-be").hex(" ", 2).split()
    return "(?:{}|(?i:{}))".format(found[0], "".join(rf"\\+u{each}" for each in units))
