"""String fields of sections keep scalars as written, at any depth."""

from typing import Literal

from pydantic import Field, SecretStr

from loki_py.config.sections import Section
from loki_py.config.yaml_text import parse_yaml


class Kinds(Section):
    text: str = ""
    secret: SecretStr = SecretStr("")
    word: Literal["", "no"] = ""
    maybe: str | None = None
    texts: tuple[str, ...] = ()
    numbers: tuple[int, ...] = ()
    by_name: dict[str, str] = Field(default_factory=dict)
    counts: dict[str, int] = Field(default_factory=dict)


def test_scalars_are_converted_according_to_the_field_type():
    kinds = Kinds.model_validate(
        parse_yaml(
            "{text: 0x10, secret: 0x10, word: no, maybe: 0x10, texts: [0x10, on],"
            " numbers: [0x10], by_name: {a: 0x10}, counts: {a: 0x10}}"
        )
    )

    assert kinds.secret.get_secret_value() == "0x10"
    assert kinds.model_dump(exclude={"secret"}) == {
        "text": "0x10",
        "word": "no",
        "maybe": "0x10",
        "texts": ("0x10", "on"),
        "numbers": (16,),
        "by_name": {"a": "0x10"},
        "counts": {"a": 16},
    }
    assert type(kinds.by_name["a"]) is type(kinds.texts[0]) is str
