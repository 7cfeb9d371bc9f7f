"""The chart deploys feeders if the configuration has feeder sources."""

from chart_cases import chosen, named
from chart_processes import components, started


def test_feeders_are_deployed_only_if_sources_are_set_and_get_own_credentials():
    [(config, _)] = started("feeder", "feeder")
    [(of_readers, _)] = started("feeder", "read")

    assert "feeder" not in components("scalable")
    assert config.feeder.sources[0].key_pattern == "(?P<tenant>.+)/.*$"
    assert config.feeder.s3.access_key_id == "key"
    assert not of_readers.feeder.s3.access_key_id


def test_network_policies_allow_webhooks_and_egress_to_the_sources():
    webhooks = named("feeder", "NetworkPolicy", "logs-loki-py-webhooks")["spec"]
    program = named("feeder", "NetworkPolicy", "logs-loki-py")["spec"]
    feeders = named("feeder", "Deployment", "logs-loki-py-feeder")

    assert chosen("feeder", webhooks["podSelector"]) == [feeders]
    assert feeders in chosen("feeder", program["podSelector"])
    assert {"port": 9001} in program["egress"][-1]["ports"]
