"""Unmodified Node.js log transports: queries return exactly what each one sent."""

import pytest
from clients.conftest import MESSAGES


def test_messages_from_pino_loki_are_stored_unchanged(run_node, stored, app):
    """Covers batching in pino's worker thread, properties as labels, and metadata."""
    run_node("pino")

    entries = stored(f'{{app="{app}"}}')
    found = {metadata["number"]: entry for *entry, metadata in entries}
    assert len(found) == len(entries) == len(MESSAGES)
    for number, message in enumerate(MESSAGES):
        labels, line = found[str(number)]
        assert line == message
        assert labels["region"] == "north"
        assert labels["level"] == ("warning" if number % 2 else "info")


@pytest.mark.parametrize("encoding", ["json", "protobuf"])
def test_messages_from_winston_loki_are_stored_unchanged(
    run_node, stored, app, encoding
):
    """Covers JSON and winston-loki's default, snappy-compressed protobuf."""
    run_node("winston", encoding)

    entries = stored(f'{{app="{app}"}}')
    levels = {line: labels["level"] for labels, line, _ in entries}
    assert sorted(line for _, line, _ in entries) == sorted(MESSAGES)
    for number, message in enumerate(MESSAGES):
        assert levels[message] == ("warn" if number % 2 else "info")
