"""Read a rendered chart's containers as the program would."""

from chart_cases import PROGRAM, of_kind, pods

from loki_py.config.loader import parse_config


def started(name, component):
    """Return (config, ring config) for each workload of a component."""
    found = []
    for _, labels, spec in pods(name):
        if labels["app.kubernetes.io/component"] != component:
            continue
        container = spec["containers"][0]
        environment = {"POD_NAME": "logs-0", "POD_IP": "10.0.0.7", "ETCD_PASSWORD": "0"}
        environment |= {e["name"]: e["value"] for e in container["env"] if "value" in e}
        login = (e["name"] for e in container["env"] if e["name"].startswith("LOGIN_"))
        environment |= {name: name * 2 for name in login}
        assert {"serve", "--config.expand-env"} <= set(container["args"])
        options = [arg.split("=", 1) for arg in container["args"] if "=" in arg]
        target = [value for option, value in options if option == "--target"]
        assignments = [value for option, value in options if option == "--set"]
        config = parse_config(
            config_text(name),
            environment=environment,
            assignments=[*assignments, f"target={target[0]}"],
        )
        found.append((config, config.common.ring))
    assert found
    return found


def config_text(name):
    return next(
        item["data"]["loki-py.yaml"]
        for item in of_kind(name, "ConfigMap")
        if "loki-py.yaml" in item["data"]
    )


def components(name):
    return sorted(
        {
            labels["app.kubernetes.io/component"]
            for _, labels, spec in pods(name)
            if spec["containers"][0]["name"] == PROGRAM
        }
    )
