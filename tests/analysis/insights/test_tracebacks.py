"""A traceback is one finding, named after its exception, however it is logged."""

import json
import random

import pytest
from fakes.rigs.insights import END, NOW, findings, line, sampled, traffic


def python(last):
    frames = [
        f'  File "/app/{name}.py", line 7, in {name}\n    return {name}(*args)'
        for name in ("serve", "route", "load", "fetch")
    ]
    return "\n".join(["Traceback (most recent call last):", *frames, "    ^^^^", last])


JAVA = """java.lang.IllegalStateException: cart 17 is empty
\tat shop.Till.pay(Till.java:40)
\tat java.base/jdk.internal.reflect.Accessor.invoke0(Native Method)
\tat shop.Web.lambda$post$0(Web.java:9) ~[shop.jar:1.0]
Caused by: java.io.IOException: disk is full
\tat shop.Disk.write(Disk.java:3)
\t... 12 more"""
GO = """panic: runtime error: index out of range [5] with length 3

goroutine 1 [running]:
main.(*Till).pay(0xc000010000)
\t/app/till.go:12 +0x1d
main.main()
\t/app/main.go:8 +0x25
exit status 2"""
NODE = """TypeError: Cannot read properties of undefined (reading 'id')
    at pay (/app/till.js:3:17)
    at async Promise.all (index 0)
    at /app/web.js:10:5
    at process.processTicksAndRejections (node:internal/process/task_queues:95:5)
    at next (/app/node_modules/express/lib/router/route.js:144:13)"""
CHAIN = "\n\nDuring handling of the above exception, another exception occurred:\n\n"
TRACEBACKS = {
    "KeyError: 'berth'": python("KeyError: 'berth'"),
    "psycopg2.Timeout: after <_> s": python("psycopg2.Timeout: after 30 s"),
    "KeyboardInterrupt": python("KeyboardInterrupt"),
    "ValueError: no": python("KeyError: 1") + CHAIN + python("ValueError: no"),
    "java.lang.IllegalStateException: cart <_> is empty": JAVA,
    "feign.FeignException$Gone: cart <_> is empty": JAVA.replace(
        "java.lang.IllegalStateException", "feign.FeignException$Gone"
    ),
    "panic serving <_> nil map": "http: panic serving 10.0.0.1:55: nil map"
    + GO[GO.index("\n") :],
    "db.Error: no": python("db.Error: no\nDETAIL: key exists\n[SQL: INSERT]"),
    "Error: gone": "/app/a.js:3\nthrow e\n^\n\nError: gone"
    + NODE[NODE.index("\n") :]
    + " {\n  errno: -2\n}\n\nNode.js v20.1.0",
    "panic: runtime error: index out of range [<_>] with length ": GO,
    "TypeError: Cannot read properties of undefined (reading 'id')": NODE,
}
HEADER = "request failed"
LOGGERS = {
    "whole": lambda text: [(f"ERROR {HEADER}\n{text}", "error")],
    "field": lambda text: [(json.dumps({"msg": HEADER, "stack": text}), "error")],
    "plain": lambda text: [
        (f"ERROR {HEADER}", "error"),
        *((each, "unknown") for each in text.split("\n")),
    ],
    "prefixed": lambda text: [
        (f"2071 ERROR shop.api [req-1a] {each}", "error")
        for each in (HEADER, *text.split("\n"))
    ],
    "wrapped": lambda text: [
        (json.dumps({"log": f"{each}\n"}), "unknown") for each in text.split("\n")
    ],
}


def logged(text, logger, times_s):
    return [
        line("pay", at_s + n / 10_000, *each)
        for at_s in times_s
        for n, each in enumerate(LOGGERS[logger](text))
    ]


@pytest.mark.parametrize("logger", LOGGERS)
@pytest.mark.parametrize("exception", TRACEBACKS)
def test_traceback_is_one_finding_whose_filter_finds_its_exception(exception, logger):
    entries = traffic() + logged(TRACEBACKS[exception], logger, range(NOW, END, 15))

    [found] = findings(entries)

    if "Caused by" in TRACEBACKS[exception] and logger in {"whole", "field"}:
        exception += "<_>Caused by: java.io.IOException: disk is full"
    assert (found["category"], found["value"]) == ("errors", f"<_>{exception}<_>")
    assert exception.split()[0].rstrip(":") in found["example"]
    filtered = sampled(entries, NOW, END, stages=found["filter"])
    assert found["lines"] == filtered.total == 7


@pytest.mark.parametrize("logger", ["plain", "prefixed"])
def test_new_exception_is_found_among_known_ones_with_the_same_frames(logger):
    usual = logged(python("KeyError: 'berth'"), logger, range(0, END, 5))
    new = logged(python("OSError: no space"), logger, [NOW + 20.01, NOW + 40.01])

    [found] = findings(traffic() + usual + new)

    assert (found["value"], found["lines"]) == ("<_>OSError: no space<_>", 2)


@pytest.mark.parametrize("logger", ["plain", "prefixed"])
@pytest.mark.parametrize("text", [python("OSError: no space"), JAVA])
def test_exception_is_found_if_the_sample_has_few_lines_of_each_traceback(text, logger):
    entries = traffic() + logged(text, logger, [NOW + n / 10 for n in range(1_000)])

    first, *others = findings(entries, size=1_000)

    assert first["value"].startswith(("<_>OSError", "<_>java.lang.IllegalState"))
    assert [each["value"] for each in others if HEADER not in each["value"]] == []


def test_other_lines_of_the_service_keep_their_own_finding():
    usual = logged(JAVA, "plain", range(0, END, 5))
    new = [line("pay", NOW + 2 + n * 5, f"no card {n}", "error") for n in range(9)]

    assert [each["value"] for each in findings(traffic() + usual + new)] == [
        "no card <_>"
    ]


@pytest.mark.parametrize("logger", ["plain", "prefixed"])
@pytest.mark.parametrize(
    "text", [TRACEBACKS["ValueError: no"], GO], ids=["chain", "go"]
)
def test_steady_tracebacks_are_no_finding_in_samples_of_different_shares(text, logger):
    rng = random.Random(1)
    entries = logged(text, logger, [rng.uniform(0, END) for _ in range(750)])

    assert findings(traffic() + entries, size=2_000) == []


def test_text_of_an_exception_may_vary_and_another_exception_is_another_finding():
    entries = traffic() + logged(JAVA, "plain", range(NOW + 5, END, 10))
    for at, key in enumerate("abcdefgh"):
        entries += logged(python(f"KeyError: '{key}'"), "plain", [NOW + 10 * at])

    assert sorted(each["value"][:24] for each in findings(entries)) == [
        "<_>KeyError: <_>",
        "<_>java.lang.IllegalStat",
    ]


def test_new_error_beside_a_new_traceback_is_named_after_its_own_message():
    entries = traffic() + logged(JAVA, "whole", range(NOW, END, 10))
    entries += [
        line("pay", at_s + 5, "no card", "error") for at_s in range(NOW, END, 10)
    ]

    found = {each["value"][:13] for each in findings(entries)}

    assert found == {"no card", "<_>java.lang."}
