"""Faults are found among bursty traffic, and nothing is found without one."""

import json
import random

import pytest
from fakes.rigs.insights import END, NOW, S, findings, line, sampled, traffic

from loki_py.analysis.insights.changes import changes_of
from loki_py.analysis.insights.fields import top_values


def summary(entries, size=5_000):
    return [(each["category"], each["value"]) for each in findings(entries, size)]


def new_errors(level="error", gap_s=7):
    return [line("pay", NOW + n * gap_s, f"no card {n}", level) for n in range(5)]


def heartbeats(until_s):
    return [line("cron", at_s, "alive") for at_s in range(0, until_s, 2)]


@pytest.mark.parametrize("seed", range(6))
def test_bursts_and_shifts_between_pods_are_no_findings(seed):
    assert summary(traffic(seed)) == []


@pytest.mark.parametrize(("level", "gap_s"), [("error", 7), ("EMERG", 0.001)])
def test_five_new_errors_are_one_finding(level, gap_s):
    [found] = findings(traffic() + new_errors(level, gap_s), size=500)

    assert (found["category"], found["value"]) == ("errors", "no card <_>")
    assert (found["services"], found["lines"], found["exact"]) == (["pay"], 5, True)


@pytest.mark.parametrize(("service", "per_s"), [("pay", 2), ("index", 30)])
def test_frequent_errors_do_not_hide_new_ones(service, per_s):
    usual = [line(service, n / per_s, "retry", "error") for n in range(END * per_s)]

    [found] = findings(traffic() + usual + new_errors(), size=400)

    assert (found["value"], found["lines"]) == ("no card <_>", 5)


def test_surge_of_another_service_does_not_hide_new_errors():
    surge = [line("front", NOW + n / 200, "served") for n in range(20_000)]

    assert ("errors", "no card <_>") in summary(traffic() + surge + new_errors())


def test_known_error_in_another_service_is_a_finding():
    usual = [line("index", n, f"no card {n}", "error") for n in range(END)]

    assert summary(traffic() + usual + new_errors()) == [("errors", "pay")]


@pytest.mark.parametrize(
    ("failing", "cause"), [("a", "a"), ("b", "b"), ("ab", "retry")]
)
def test_pod_is_named_only_if_the_rest_of_its_service_is_well(failing, cause):
    rng, entries = random.Random(1), traffic()
    entries += [line("index", n, "no shard", "error") for n in range(END)]
    for n in range(END * 20):
        pod = "a" if n % 15 else "b"
        fails = rng.random() < (0.7 if n >= NOW * 20 and pod in failing else 0.02)
        text, level = ("retry", "error") if fails else ("paid", "info")
        entries.append(line("bank", n / 20, text, level, pod=pod))

    assert summary(entries)[0] == ("errors", cause)


@pytest.mark.parametrize(
    ("failing", "zones", "cause"),
    [
        (["bank"], ["east"], "retry"),
        (["bank"], ["east", "west"], "east"),
        (["bank", "shop"], ["east"], "east"),
    ],
)
def test_shared_zone_is_not_blamed_for_a_service_that_runs_only_there(
    failing, zones, cause
):
    rng, entries = random.Random(1), []
    for service, places in {"bank": zones, "shop": ["east", *["west"] * 2]}.items():
        for n in range(END * 20):
            zone = rng.choice(places)
            is_hit = n >= NOW * 20 and service in failing and zone == "east"
            fails = rng.random() < (0.7 if is_hit else 0.02)
            text, level = ("retry", "error") if fails else ("paid", "info")
            entries.append(line(service, n / 20, text, level, zone=zone))
    entries += [line("index", n, "no shard", "error") for n in range(END)]

    first = findings(entries)[0]

    assert (first["value"], first["services"][0]) == (cause, "bank")


@pytest.mark.parametrize("failing", [{"auth"}, {"auth", "mail"}, {"front", "mail"}])
def test_finding_lists_only_the_services_in_which_a_common_error_grew(failing):
    entries = []
    for service, per_s in {"auth": 4, "mail": 2, "front": 40}.items():
        for n in range(END * per_s):
            every = 2 if service in failing and n >= NOW * per_s else 20
            text, level = ("served", "info") if n % every else ("timeout", "error")
            entries.append(line(service, n / per_s, text, level))

    assert {name for each in findings(entries) for name in each["services"]} == failing


@pytest.mark.parametrize("more", [[], new_errors()])
def test_new_pod_is_not_blamed_for_the_usual_errors_of_its_service(more):
    entries = [
        line("pay", n / 6, *(("ok", "info") if n % 20 else ("retry", "error")), pod=pod)
        for n in range(END * 6)
        for pod in ["old" if n < NOW * 6 else "next"]
    ]

    found = summary(entries + more)

    errors = [("errors", "no card <_>")] if more else []
    assert found == [*errors, ("new", "next"), ("stopped", "old")]


def test_new_error_field_under_a_known_message_is_a_finding():
    causes = {
        n: "disk" if n > NOW and n % 16 == 0 else "lock" for n in range(0, END, 2)
    }
    errors = [
        line("pay", n, f'msg="failed" err={c}', "error") for n, c in causes.items()
    ]

    assert summary(traffic() + errors) == [("errors", "failed: disk")]


def test_errors_that_began_before_the_selection_are_at_least_a_weaker_signal():
    entries = traffic() + [line("pay", NOW + n, "down", "error") for n in range(-9, 16)]

    found = changes_of(
        sampled(entries, NOW, END),
        sampled(entries, 0, NOW),
        changes_max=9,
        now_ns=END * S,
    )

    assert (found[0]["category"], found[0]["services"]) == ("errors", ["pay"])


def test_query_of_only_errors_has_its_whole_baseline_if_they_began_late():
    earlier = [line("pay", NOW - n / 10, "slow", "error") for n in range(1, 20)]

    assert summary(earlier + new_errors()) == [("errors", "no card <_>")]


def test_errors_that_always_come_in_bursts_are_no_finding():
    bursts = [
        line("pay", at_s + n / 100, "retry", "error")
        for at_s in (30, 170, 310, 420, 470)
        for n in range(40)
    ]

    assert summary(traffic() + bursts) == []


@pytest.mark.parametrize("until_s", [NOW, NOW + 40, NOW + 70])
def test_service_that_falls_silent_is_one_finding(until_s):
    [found] = findings(traffic() + heartbeats(until_s), size=1_000)

    assert (found["category"], found["value"]) == ("stopped", "cron")
    assert (found["baselineLines"], found["example"]) == (200, "alive")
    assert int(found["lastSeen"]) == pytest.approx(until_s * S, abs=20 * S)


def test_service_that_floods_and_then_dies_is_listed_beside_another_stop():
    dying = [line("db", n, "ok") for n in range(NOW)]
    dying += [line("db", NOW + n / 5, "ok") for n in range(350)]

    found = summary(traffic() + dying + heartbeats(NOW))

    assert found[:2] == [("stopped", "cron"), ("stopped", "db")]


def test_selection_without_any_line_says_what_stopped():
    assert summary(heartbeats(NOW)) == [("stopped", "cron")]


def test_nothing_has_stopped_where_the_recording_ends_or_the_future_begins():
    recorded = [each for each in traffic() if each[1] < 450 * S]

    assert findings(recorded + heartbeats(450)) == []
    assert findings(heartbeats(450), now_s=450) == []
    assert findings(heartbeats(300), now_s=300) == []


def test_job_that_ran_once_has_not_stopped():
    job = [line("backup", 100 + n / 50, "copied") for n in range(1_000)]

    assert summary(traffic() + job) == []


@pytest.mark.parametrize(
    ("text", "before", "now", "name", "operator"),
    [
        ('{"msg":"state","depth":%d}', (0, 6), (100, 900), "depth", ">"),
        ("state=ok free=%dMB", (800, 900), (1, 9), "free", "<"),
        ("state=ok offset=%dms", (0, 6), (100, 900), "offset", ">"),
        ("queue has %d jobs", (1, 3), (5_000, 5_000), "queue has <N> jobs", ">"),
        ("balance is %d", (-60, -50), (-900, -800), "balance is <N>", "<"),
        ('"GET /" %d 51', (200, 200), (502, 503), '"GET /" <N> <_>', ">"),
        ("outbox has %d jobs", (0, 6), (100, 900), "outbox has <N> jobs", ">"),
        ('{"msg":"sent in %dms."}', (1, 6), (100, 900), "sent in <N>", ">"),
    ],
)
def test_jump_of_a_number_is_a_finding_whose_filters_work(
    text, before, now, name, operator
):
    rng = random.Random(1)
    entries = [*traffic(), line("outbox", NOW, '{"depth":"-"}')]
    for at_s in range(0, END, 2):
        number = rng.randint(*(before if at_s < NOW else now))
        entries.append(line("outbox", at_s, text % number))
        entries.append(line("sea", at_s, json.dumps({"depth": rng.randint(0, 9_000)})))

    [found] = findings(entries)

    assert (found["category"], found["services"]) == ("jump", ["outbox"])
    assert (found["name"], found["operator"]) == (name, operator)
    everything, kept, left = (
        sampled(entries, NOW, END, stages=stages).total
        for stages in ("", found["filter"], found["exclude"])
    )
    assert (kept, left) == (50, everything - 50)


def test_jump_that_began_shortly_before_the_selection_is_found():
    depths = [n % 7 if n < NOW - 8 else 100 + n for n in range(END)]
    rows = [line("a", n, f"depth={depth} ok=1") for n, depth in enumerate(depths)]

    assert summary(rows) == [("jump", "12")]


def test_counter_that_started_recently_has_not_jumped():
    rows = [line("a", 370 + n / 4, f"wrote block {n}") for n in range(520)]

    assert summary(rows) == []


def test_faults_rank_above_a_larger_shift_of_traffic():
    shift = [line("cdn", n, "hit") for n in range(NOW)]
    shift += [line("cdn", NOW + n / 20, "hit") for n in range(2_000)]

    found = summary(traffic() + shift + heartbeats(NOW) + new_errors())

    assert [category for category, _ in found] == ["errors", "stopped", "shift"]


@pytest.mark.parametrize("times_s", [[1], [1, 450], [399, 399, 399], [1, 2, 450, 451]])
def test_a_few_lines_are_no_finding(times_s):
    assert summary([line("a", at_s, "") for at_s in times_s]) == []


def test_placeholders_leave_a_field_numeric():
    entries = [line("web", NOW, f"took={each} user=-") for each in "-1-2-3"]

    found = top_values(sampled(entries, NOW, END), name="", fields_max=9, values_max=1)

    took, user = (each for each in found if each["source"] == "parsed")
    assert (took["type"], took["percentiles"]["p50"]) == ("number", 2)
    assert (user["type"], user["percentiles"]) == ("string", None)
