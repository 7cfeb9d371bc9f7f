r"""The rule for substrings and regular expressions; its kernel is `shape_matches.c`.

The automaton runs on a shape for all values at once: a variable may be any string of
its alphabet. A *sample* is one such line. The stage's own test runs on the sample, and
its result is that of all lines of the shape in each of these cases:

1. The automaton cannot reach its end. No line matches, because the automaton accepts
   all that the expression does. The sample is then empty, which matches nothing.
2. A line filter without assertions surely matches. That match uses only fixed text, and
   positions that skip variables, so every line has it.
3. Every position that can touch a variable, in any match, skips it. In addition, none
   of these positions can follow another.

A position *skips* a variable if it is a single atom under `*` or `+` that matches the
whole alphabet, and is in no wanted group. `\S+` skips a number; `\d{3}` does not.

The argument for case 3: a match can enter a variable only at such a position, and
cannot leave that position inside it. The first match does not start inside a variable,
because the same position could start earlier. It does not end inside one, because a
last position skips only if it is greedy. So each value is passed as a whole, and the
expression has the same choices, in the same order, as for the sample. A wanted group
holds only fixed text.

`^` and `$` cannot tell two values apart, as no value is empty. With `\b`, each variable
must begin and end with a letter, a digit or `_`; one that is skipped must have nothing
else. Matches that start after a certain match are ignored, as they are not the first.
Without assertions, a sample ends where the last remaining match may end.
"""

import numpy as np
import polars as pl

from loki_py.base.kernels.sandbox import Output
from loki_py.logql.shapes.automata import POSITIONS_MAX, Automaton
from loki_py.model.batch import strings_of, value_bytes_of
from loki_py.shapes.alphabets import WORD_CLASSES
from loki_py.shapes.texts import Doubts, Shapes

_SET_BYTES = POSITIONS_MAX // 8
_PASSAGE_BYTES = 6 * _SET_BYTES
_VISIT_BYTES = 2 * _SET_BYTES
_WORD_CLASSES = np.array([WORD_CLASSES], np.uint64)


def samples_of(
    shapes: Shapes, automaton: Automaton, *, wants_span: bool = False
) -> tuple[Doubts, pl.Series]:
    """Return the doubts about an expression, and a sample of each text.

    Args:
        wants_span: whether it matters where the first match is, which excludes case 2.
    """
    sizes = value_bytes_of(shapes.texts)
    alphabets_count = len(shapes.dictionary.alphabets)
    doubts, (*_, text, offsets) = shapes.run_rule(
        "doubt_matches",
        alphabets_count,
        *automaton,
        wants_span,
        _WORD_CLASSES,
        Output(np.uint8, _PASSAGE_BYTES * alphabets_count),
        Output(np.uint8, 2 * _VISIT_BYTES * int(sizes.max())),
        Output(np.uint8, int(sizes.sum())),
        Output(np.int64, len(sizes) + 1),
    )
    samples = pl.Series(strings_of(text, offsets))
    return doubts | shapes.doubting(shapes.outlined()), samples
