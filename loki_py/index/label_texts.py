"""Split many canonical label strings into one column per label name."""

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.model.labels import labels_of_canonical

type Positions = npt.NDArray[np.uint32]


def pairs_by_name(texts: pa.StringArray) -> list[tuple[str, Positions, pa.Array]]:
    """Return (name, positions, values) for each label name in the strings.

    `positions` are the indices of the strings that have the label, and `values` are the
    label's values in those strings.
    """
    escaped = pc.match_substring(texts, "\\")
    is_escaped = escaped.to_numpy(zero_copy_only=False)
    plain = np.flatnonzero(~is_escaped)
    names, series, values = _pairs_of_plain(texts.take(pa.array(plain)))
    series = plain.astype(np.uint32)[series]
    if is_escaped.any():
        rare = [
            (position, name, value)
            for position in np.flatnonzero(is_escaped).tolist()
            for name, value in labels_of_canonical(texts[position].as_py()).pairs
        ]
        positions, more_names, more_values = zip(*rare, strict=True)
        series = np.concatenate((series, np.array(positions, dtype=np.uint32)))
        names = pa.concat_arrays([names, pa.array(more_names, names.type)])
        values = pa.concat_arrays([values, pa.array(more_values, values.type)])
    encoded = pc.dictionary_encode(names)
    code = encoded.indices.to_numpy()
    order = np.argsort(code, kind="stable")
    edges = np.searchsorted(code[order], np.arange(len(encoded.dictionary) + 1))
    return [
        (name, series[order[a:b]], values.take(pa.array(order[a:b])))
        for name, a, b in zip(
            encoded.dictionary.to_pylist(), edges[:-1].tolist(), edges[1:].tolist(),
            strict=True,
        )
    ]  # fmt: skip


def _pairs_of_plain(
    texts: pa.StringArray,
) -> tuple[pa.StringArray, Positions, pa.StringArray]:
    """Return names, positions and values, for strings without escaped quotes."""
    parts = pc.split_pattern(texts, '"')
    counts = parts.value_lengths().to_numpy() // 2
    tokens = parts.flatten()
    # The tokens `{a=`, `1`, `, b=`, `2`, `}` alternate between names and values, with
    # one extra token at the end of each string.
    text_of_pair = np.repeat(np.arange(len(texts)), counts)
    pair = np.arange(len(text_of_pair))
    name_at = pa.array(2 * pair + text_of_pair)
    value_at = pa.array(2 * pair + text_of_pair + 1)
    encoded = pc.dictionary_encode(tokens.take(name_at))
    clean = pc.utf8_trim(encoded.dictionary, "{=, ")
    names = pa.DictionaryArray.from_arrays(encoded.indices, clean).cast(pa.string())
    return names, text_of_pair.astype(np.uint32), tokens.take(value_at)
