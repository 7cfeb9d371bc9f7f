"""Command-line options shared by several benchmarks."""

import argparse
from pathlib import Path


def add_server_options(parser: argparse.ArgumentParser) -> None:
    """Add the options `--program` and `--set`; `--set` yields (key, value) pairs."""
    parser.add_argument("--program", type=Path, help="the loki-py that is measured")
    parser.add_argument(
        "--set", action="append", default=[], metavar="KEY=VALUE",
        type=lambda setting: setting.split("=", 1),
    )  # fmt: skip


def some_of(*names: str) -> dict[str, object]:
    """Return `add_argument` options for a comma-separated subset of `names`.

    The default is all names.
    """

    def parsed(text: str) -> list[str]:
        if unknown := set(text.split(",")) - set(names):
            raise argparse.ArgumentTypeError(
                f"{','.join(sorted(unknown))} is not among {','.join(names)}"
            )
        return text.split(",")

    return {"type": parsed, "default": names, "metavar": ",".join(names)}
