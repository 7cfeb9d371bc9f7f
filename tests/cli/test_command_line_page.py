"""docs/reference/command-line.md lists every command, and only options that exist."""

import re
from pathlib import Path

import typer

from loki_py.cli.main import command_line

PAGE = (Path(__file__).parents[2] / "docs/reference/command-line.md").read_text()


def commands():
    return typer.main.get_command(command_line()).commands


def test_every_command_is_listed_in_the_docs_table():
    table = PAGE.partition("| command |")[2].partition("\n\n")[0]
    named = {
        name
        for row in re.findall(r"^\| (`\w.+?) \|", table, re.MULTILINE)
        for name in re.findall(r"`([a-z_-]+)`", row)
    }

    assert named == set(commands())


def test_every_option_has_help_text():
    undocumented = {
        f"{command.name} {parameter.opts[0]}"
        for group in (commands(), commands()["inspect"].commands)
        for command in group.values()
        for parameter in command.params
        if not (parameter.help or getattr(parameter, "hidden", False))
    }

    assert undocumented == set()


def test_every_documented_option_exists():
    known = {
        name
        for command in commands().values()
        for parameter in command.params
        for name in (*parameter.opts, *parameter.secondary_opts)
    }

    assert set(re.findall(r"(?<![\w-])--[a-z][a-z-]+", PAGE)) <= known
