"""Webhooks get each change of an alert once, despite outages, restarts and edits."""

import json
from dataclasses import replace
from functools import partial
from urllib.parse import parse_qs, urlsplit

import pytest
from fakes import waiting
from fakes.http_receiver import HttpReceiver
from fakes.memory_store import MemoryStore
from fakes.rigs.rule_groups import SHOP, World
from fakes.rigs.rulers import RECORD, Rulers, S
from pydantic import ValidationError

from loki_py.client.connection import RequestFailed
from loki_py.config.ruler_schema import WebhookConfig
from loki_py.errors import Unavailable
from loki_py.ruler import group_task, outbox, service
from loki_py.ruler.alert_store import alerts_prefix
from loki_py.ruler.endpoints import Endpoint
from loki_py.ruler.groups import Rule
from loki_py.ruler.receivers import webhook_target

eventually = partial(waiting.eventually, seconds=10)

EXPR = 'sum by (app) (count_over_time({a="b"} |= "x" [5m] offset 1m)) > 0'
RULE = Rule(alert="Many", expr=EXPR, labels={"team": "x"}, annotations={"s": "t"})


class Setup:
    def __init__(self, receiver):
        self.receiver, self.world = receiver, World()
        self.rulers = Rulers(MemoryStore())
        self.world.found[EXPR], self.world.lines = [SHOP], ["one", "two"]
        self.rulers.put(RULE)

    async def start(self, owns=None, **hooks):
        webhooks = {
            name: {"url": f"{self.receiver.url}/{name}", "tenants": ["*"], **own}
            for name, own in (hooks or {"team": {}}).items()
        }
        await self.rulers.start(self.world, owns=owns, webhooks=webhooks)

    async def stop(self):
        ruler = self.rulers.running.pop()
        await ruler.stop()
        await ruler.webhooks.stop()

    async def evaluations(self, count=4):
        wanted = len(self.world.samples) + count
        await eventually(lambda: len(self.world.samples) >= wanted)

    async def messages(self, count):
        await eventually(lambda: len(self.receiver.bodies()) >= count)
        return [*map(json.loads, self.receiver.bodies())]

    async def statuses(self, count):
        """Return all statuses, a while after `count` messages have arrived."""
        await self.messages(count)
        await self.evaluations()
        return [each["status"] for each in await self.messages(count)]


@pytest.fixture
async def setup(monkeypatch):
    monkeypatch.setattr(outbox, "PAUSE_S_MAX", 0.02)
    monkeypatch.setattr(group_task, "SHUTDOWN_SEND_S", 0.1)
    with HttpReceiver(refusal_status=503) as receiver:
        made = Setup(receiver)
        yield made
        await made.stop()


async def test_message_has_the_lines_and_the_link_of_each_series(setup):
    setup.world.found[EXPR] = [SHOP, ()]
    await setup.start()

    [message] = await setup.messages(1)

    assert (message["version"], message["receiver"]) == ("4", "team")
    assert message["commonLabels"] == {"alertname": "Many", "team": "x"}
    shop, _ = message["alerts"]
    assert shop["annotations"] == {"s": "t", "sample_lines": "one\ntwo"}
    query, end_ns = (
        '{a="b"} |= "x" | app="shop"',
        setup.world.queries[0][2] - 60 * S + 1,
    )
    assert setup.world.searches[0] == ("t", query, end_ns - 300 * S, end_ns)
    assert setup.world.searches[1][1].endswith('| app=""')
    state = parse_qs(urlsplit(shop["generatorURL"]).query)
    assert (state["query"], state["tenant"]) == ([query], ["t"])


async def test_webhook_without_tenants_gets_no_lines_of_a_named_tenant(setup):
    await setup.start(team={"tenants": None})

    [message] = await setup.messages(1)

    assert [each["annotations"] for each in message["alerts"]] == [{"s": "t"}]


async def test_sample_lines_pass_the_filters_of_unwrap_and_ignore_made_up_labels(setup):
    inner = 'max_over_time({a="b"} | unwrap d | status="500" [5m]) by (app)'
    expr = f'label_replace({inner}, "to", "$1", "app", "(.*)") > 0'
    setup.world.found[expr] = [(*SHOP, ("to", "shop"))]
    setup.rulers.put(replace(RULE, expr=expr))
    await setup.start()

    await setup.messages(1)

    assert setup.world.searches[0][1] == '{a="b"} | status="500" | app="shop"'


async def test_each_change_is_sent_once_across_restarts_and_edits(setup):
    await setup.start()
    await setup.statuses(1)
    await setup.stop()
    await setup.start()
    setup.rulers.put(replace(RULE, annotations={}))
    assert await setup.statuses(1) == ["firing"]

    setup.world.found[EXPR] = []
    assert await setup.statuses(2) == ["firing", "resolved"]
    setup.world.found[EXPR] = [SHOP]
    assert await setup.statuses(3) == ["firing", "resolved", "firing"]


@pytest.mark.parametrize("own", [{}, {"send_resolved": False}])
async def test_alert_that_ended_during_an_outage_is_sent_after_a_restart(setup, own):
    setup.receiver.refuses = lambda _: True
    await setup.start(team=own)
    await setup.evaluations()
    setup.world.found[EXPR] = []
    await setup.evaluations()
    await eventually(lambda: setup.rulers.running[0].webhooks.failing == {"team"})
    await setup.stop()
    setup.receiver.refuses = lambda _: False

    await setup.start(team=own)

    [alert] = (await setup.messages(1))[0]["alerts"]
    assert (alert["status"], alert["annotations"]["sample_lines"][:3]) == (
        "resolved",
        "one",
    )


async def test_failing_query_resolves_nothing_and_a_removed_rule_does(setup):
    setup.world.lines = Unavailable("no lines")
    await setup.start()
    await setup.messages(1)

    setup.world.found[EXPR] = Unavailable("down")
    assert await setup.statuses(1) == ["firing"]
    setup.rulers.put(Rule(record="a", expr="vector(1)"))
    assert await setup.statuses(2) == ["firing", "resolved"]


@pytest.mark.parametrize("is_in_same_group", [True, False])
async def test_message_is_firing_while_any_alert_of_its_name_is(
    setup, is_in_same_group
):
    other = Rule(alert="Many", expr="vector(2)")
    setup.world.found[other.expr] = [()]
    if is_in_same_group:
        setup.rulers.put(RULE, other)
    else:
        setup.rulers.put(other, name="other")
    await setup.start()
    count = len(await setup.messages(1 if is_in_same_group else 2))

    for n, (expr, status) in enumerate(
        {EXPR: "firing", other.expr: "resolved"}.items()
    ):
        setup.world.found[expr] = []
        last = (await setup.messages(count + n + 1))[-1]
        assert (last["status"], last["alerts"][0]["status"]) == (status, "resolved")


async def test_retry_lacks_the_lines_that_were_deleted_meanwhile(setup):
    setup.receiver.refuses = lambda body: b"two" in body
    await setup.start()
    await eventually(lambda: setup.rulers.running[0].webhooks.failing)

    setup.world.lines = ["one"]

    assert (await setup.messages(1))[0]["commonAnnotations"]["sample_lines"] == "one"


async def fire_and_remove_while_stopped(setup):
    await setup.start()
    await setup.messages(1)
    await setup.stop()
    setup.rulers.groups.delete_namespace("t", "ns")


async def final_statuses(setup):
    await eventually(
        lambda: not any(setup.rulers.objects.list(alerts_prefix("t", "ns", "g")))
    )
    return [each["status"] for each in await setup.messages(1)]


async def test_tenant_whose_rules_were_removed_during_a_restart_is_resolved(setup):
    await fire_and_remove_while_stopped(setup)

    await setup.start()

    assert await final_statuses(setup) == ["firing", "resolved"]


async def test_group_that_was_renamed_during_a_restart_is_not_resolved(setup):
    await fire_and_remove_while_stopped(setup)
    setup.rulers.put(RULE, name="renamed")

    await setup.start()

    assert "resolved" not in await final_statuses(setup)


async def test_resolution_of_a_removed_group_outlasts_an_outage(setup, monkeypatch):
    monkeypatch.setattr(group_task, "DELETED_SEND_S", 0)
    await setup.start()
    await setup.statuses(1)
    setup.receiver.refuses = lambda _: True
    setup.rulers.groups.delete("t", "ns", "g")
    await eventually(lambda: setup.world.forgotten)

    monkeypatch.setattr(group_task, "DELETED_SEND_S", 10)
    await eventually(lambda: setup.rulers.running[0].webhooks.failing)
    setup.receiver.refuses = lambda _: False

    assert (await final_statuses(setup))[:2] == ["firing", "resolved"]


async def test_nothing_is_resolved_while_a_rule_file_is_invalid(setup, tmp_path):
    await fire_and_remove_while_stopped(setup)
    setup.rulers.put(RECORD, name="other")
    setup.rulers.folder = tmp_path
    (tmp_path / "t").mkdir()
    (tmp_path / "t/ns").write_text("groups: [")

    await setup.start()

    assert await setup.statuses(1) == ["firing"]
    (tmp_path / "t/ns").unlink()
    assert await final_statuses(setup) == ["firing", "resolved"]


@pytest.mark.parametrize(("rule", "last"), [(RECORD, "resolved"), (RULE, "firing")])
async def test_cluster_resolves_only_old_alerts_that_no_other_group_has(
    setup, monkeypatch, rule, last
):
    await fire_and_remove_while_stopped(setup)
    setup.rulers.put(rule, name="renamed")

    await setup.start(owns=lambda _: True)

    assert "resolved" not in await setup.statuses(2 if rule is RULE else 1)
    monkeypatch.setattr(service, "ABANDONED_NS", 0)
    assert await final_statuses(setup) == ["firing", last]


async def test_refused_message_does_not_block_other_rules(setup):
    setup.receiver.refuses = lambda body: b"Many" in body
    setup.rulers.put(RULE, replace(RULE, alert="Other"))
    await setup.start()

    assert (await setup.messages(1))[0]["groupLabels"] == {"alertname": "Other"}


async def test_firing_alert_is_repeated_and_its_resolution_can_be_turned_off(setup):
    await setup.start(team={"repeat_interval": "60ms", "send_resolved": False})
    await setup.messages(3)

    setup.world.found[EXPR] = []

    assert set(await setup.statuses(3)) == {"firing"}


@pytest.mark.parametrize(
    ("labels", "paths"),
    [({}, "/a /b"), ({"webhook": "a"}, "/a"), ({"webhook": "foreign"}, "/a /b")],
)
async def test_only_the_rule_chooses_among_the_tenants_webhooks(setup, labels, paths):
    setup.world.found[EXPR] = [(("webhook", "b"),)]
    setup.rulers.put(replace(RULE, labels=labels))
    await setup.start(
        a={}, b={"tenants": "t,u"}, foreign={"tenants": ["u"]}, off={"tenants": []}
    )

    await setup.statuses(len(paths.split()))

    assert sorted(each.path for each in setup.receiver.received) == paths.split()


async def test_slack_gets_log_text_as_escaped_code_in_one_short_message(setup):
    markup = "``` <!channel> <http://a|b> &amp;\n*x* \x1b[31mred"
    setup.world.lines = [markup, "<" * 9_000]
    setup.world.found[EXPR] = [(("app", f"{markup}{n}"),) for n in range(30)]
    await setup.start(chat={"format": "slack"})

    [message] = await setup.messages(1)

    title, code, rest = message["text"].split("```")
    escaped = "''' &lt;!channel&gt; &lt;http://a|b&gt; &amp;amp; *x* red"
    assert (title, code.count(escaped)) == ("*Firing:* `Many`\n", 2)
    assert "<" not in code
    assert rest.startswith("\n<http://ui/?tenant=t&amp;query=")
    assert rest.endswith("|Show the lines>\nand 29 more")


@pytest.mark.parametrize("chars_max", [2_000, 300])
async def test_text_that_is_refused_is_sent_shorter(setup, chars_max):
    setup.receiver.refusal_status = 400
    setup.receiver.refuses = lambda body: len(json.loads(body)["text"]) > chars_max
    setup.world.lines = ["x" * 400] * 3
    setup.world.found[EXPR] = [(("app", f"app{n}"),) for n in range(3)]
    await setup.start(chat={"format": "slack"})

    [message] = await setup.messages(1)

    assert "app=app0" in message["text"]
    assert message["text"].endswith("and 2 more")
    assert ("Show the lines" in message["text"]) == (chars_max == 2_000)


@pytest.mark.parametrize("bytes_max", [4_000, 1_500])
async def test_alerts_that_are_refused_together_are_sent_in_parts(setup, bytes_max):
    setup.receiver.refusal_status = 413
    setup.receiver.refuses = lambda body: len(body) > bytes_max
    setup.world.lines, apps = ["x" * 400] * 2, [f"app{n}" for n in range(9)]
    setup.world.found[EXPR] = [(("app", app),) for app in apps]
    await setup.start()

    def sent():
        bodies = map(json.loads, setup.receiver.bodies())
        return [each["labels"]["app"] for body in bodies for each in body["alerts"]]

    await eventually(lambda: len(sent()) >= len(apps))
    await setup.evaluations()

    assert sorted(sent()) == apps


@pytest.mark.parametrize("status", [404, 307])
def test_errors_hide_the_url_and_redirects_are_not_followed(status):
    moved = {"Location": "/elsewhere"}
    with HttpReceiver(
        [status], headers=moved, response_body=b"no /T0/key?t=7"
    ) as receiver:
        config = WebhookConfig(url=f"{receiver.url}/T0/key?t=7")
        endpoint = Endpoint(webhook_target(config, timeout_ns=10 * S))
        with pytest.raises(RequestFailed) as raised:
            endpoint.post(b"{}", {})
        endpoint.close()

    assert str(raised.value) == f"the webhook returned {status}: no /<secret>?<secret>"


@pytest.mark.parametrize(
    "given",
    [
        {},
        {"url": "chat/key"},
        {"url": "http://a:x/"},
        {"url_file": "http://a/key"},
        {"url": "http://a", "url_file": "b"},
    ],
)
def test_webhook_needs_exactly_one_valid_url(given):
    with pytest.raises(ValidationError, match=r"(?i)url"):
        WebhookConfig(**given)
