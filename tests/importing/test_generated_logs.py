"""Every event of a generated log is found as it was, or a message names the cause."""

import json
import re

import pytest
from fakes.imports import decoded, level_of
from generated_logs import generated_log

from loki_py.importing.notes import Notes
from loki_py.importing.options import Unreadable

CAUSES = {
    "the order of day and month|order of day": r"%d/%m/%Y|%m/%d/%Y|%y/%m/%d",
    "name of the month|no date that can be read|no time was found|cannot be": "MON",
    "the hour repeats": r"^(?!.*(%z|%Z|EPOCH)).*(Berlin|Los_Angeles|Adelaide)",
    "may not be that of the entries": "EPOCH",
}
"""Maps each message that is acceptable to the logs in which it is."""


def outcome_of(seed):
    """Return `right`, or `reported`; fail if something is wrong without a message."""
    log, notes = generated_log(seed), Notes()
    modified_ns = (int(max(e.time for e in log.events).timestamp()) + 3_000) * 10**9
    try:
        found = decoded(log.text, notes=notes, zone=log.zone, modified_ns=modified_ns)
    except Unreadable as error:
        found = []
        notes.fail(str(error))
    got = [(time // 10**9, level_of(line, more)) for _, time, line, more in found]
    wanted = [(int(each.time.timestamp()), each.level) for each in log.events]
    if got == wanted:
        for (_, _, line, _), event in zip(found, log.events, strict=True):
            forms = [
                json.dumps(event.text, ensure_ascii=each) for each in (True, False)
            ]
            assert line.endswith(event.text) or any(each in line for each in forms)
        return "right"
    said = "\n".join(notes.messages.values())
    causes = [text for text, logs in CAUSES.items() if re.search(logs, log.description)]
    assert any(re.search(text, said) for text in causes), (seed, log.description, said)
    return "reported"


@pytest.mark.parametrize(
    "seeds",
    [
        range(60),
        pytest.param(
            range(60, 3_000), marks=[pytest.mark.nightly, pytest.mark.timeout(1_800)]
        ),
    ],
    ids=str,
)
def test_events_have_their_time_text_and_level_or_a_message_names_the_cause(seeds):
    outcomes = [outcome_of(seed) for seed in seeds]

    assert outcomes.count("right") > 0.85 * len(outcomes)
