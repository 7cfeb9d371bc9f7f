"""The live view: layout, colours, and escaping of log lines."""

import io

import pytest
from rich.cells import cell_len
from rich.console import Console

from loki_py.cli.query.live import LiveScreen, level_of
from loki_py.cli.query.printing import EntryStyle, Row
from loki_py.cli.times import UTC
from loki_py.client.answers import DroppedEntry

T = 1_767_225_600_123_000_000
STYLE = EntryStyle(zone=UTC)
DROPPED = DroppedEntry(str(T), {"app": "a"})


def row(line, *, level="info", at=0):
    return Row(T + at, (("app", "web"), ("detected_level", level)), line)


def screen_of(width, height, *, color_system=None):
    console = Console(
        file=io.StringIO(),
        width=width,
        height=height,
        force_terminal=True,
        color_system=color_system,
    )
    return LiveScreen('{app="web"}', STYLE, console), console


def rendered(screen, console):
    console.file.truncate(0)
    console.file.seek(0)
    console.print(screen.view())
    return console.file.getvalue().splitlines()


def test_newest_entries_appear_between_the_counts_and_the_help_line():
    screen, console = screen_of(120, 4)
    screen.show([row(f"line {i}") for i in range(9)] + [row("bad", level="error")])

    assert rendered(screen, console) == [
        '10 entries  error 1  info 9  {app="web"}',
        '00:00:00.123 info     {app="web"} line 8',
        '00:00:00.123 error    {app="web"} bad',
        "press Ctrl-C to quit",
    ]


@pytest.mark.parametrize("width", [10, 30, 48, 60, 100, 200])
@pytest.mark.parametrize("height", [1, 2, 3, 10])
def test_view_fills_the_terminal_height_and_never_exceeds_its_width(width, height):
    screen, console = screen_of(width, height)
    screen.show([row("日本語 wide 漢字 " * 30, level="warn")] * 20)

    lines = rendered(screen, console)

    assert len(lines) == height
    assert all(cell_len(line) <= width for line in lines)


def test_control_characters_are_shown_as_symbols():
    screen, console = screen_of(120, 3)
    screen.show([row("\x1b[2J\x1b]0;title\x07 a\r\nb\tc\x9b31m \u202e")])

    line = rendered(screen, console)[1]

    assert line.endswith("␛[2J␛]0;title␇ a␍␊b    c\\x9b31m \\u202e")


def test_rich_markup_in_lines_is_not_interpreted():
    screen, console = screen_of(120, 3)
    screen.show([row("[red]x[/red] :smile:")])

    assert rendered(screen, console)[1].endswith("[red]x[/red] :smile:")


def test_levels_have_colours():
    screen, console = screen_of(120, 3, color_system="standard")
    screen.show([row("x", level="warn")])

    assert "\x1b[33mx" in rendered(screen, console)[1]


def test_status_message_is_shown_until_new_entries_arrive():
    screen, console = screen_of(120, 3)
    screen.note("lost; reconnecting")
    screen.drop([DROPPED, DROPPED])
    assert rendered(screen, console)[-1] == "lost; reconnecting"
    assert "2 dropped" in rendered(screen, console)[0]

    screen.show([row("x")])
    assert rendered(screen, console)[-1] == "press Ctrl-C to quit"


@pytest.mark.parametrize(
    ("labels", "level"),
    [
        ((("detected_level", "error"), ("level", "info")), "error"),
        ((("level", "WARNING"),), "warn"),
        ((("level", "\x1b[31m"),), "unknown"),
        ((), "unknown"),
    ],
)
def test_level_prefers_the_detected_level_label(labels, level):
    assert level_of(labels) == level


def test_live_view_needs_a_terminal(run):
    status, _, err = run("tail", "x", "--live")

    assert status == 2
    assert "--live needs a terminal" in err
