"""Take a cluster in containers through the loss of one member at a time."""

from fakes.waiting import until

READY_S_MAX = 300


def check_outages(engine, members, tenants, logs):
    """Push other logs for each tenant in each phase, and assert exact results.

    Args:
        members: the containers of three ingesters.
    """
    killed, cut_off, _ = members

    def push_and_count(phase):
        for number, (name, lines) in enumerate(logs.items()):
            tenants[number % len(tenants)].push(f"{name}-{phase}", lines)
        for tenant in tenants:
            tenant.check_counts()

    wait_until_healthy(engine, members)
    push_and_count("whole")

    engine("kill", killed)
    engine("wait", killed)
    push_and_count("killed")
    assert not engine.inspect(killed)["State"]["Running"]
    engine("start", killed)
    wait_until_healthy(engine, members)

    engine.set_link(cut_off, "down")
    address = f"{engine.address_of(cut_off)}:3100"
    assert engine.beside("curl", "--connect-timeout", "1", address).returncode
    push_and_count("cut-off")
    engine.set_link(cut_off, "up")
    wait_until_healthy(engine, members)

    for tenant in tenants:
        tenant.check_lines()


def wait_until_healthy(engine, names):
    until(lambda: all(map(engine.is_healthy, names)), seconds=READY_S_MAX)
