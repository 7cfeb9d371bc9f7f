"""Threads that tenants share leave the cores to the event loop."""

import os

from loki_py.runtime.tenant_threads import TenantThreads


def test_a_worker_that_another_one_starts_is_no_nicer_than_that():
    before = os.nice(0)
    threads = TenantThreads(8, each_max=2, name="test", niceness=3)
    own = threads.of("t")

    both = own.submit(lambda: {os.nice(0), own.submit(os.nice, 0).result(20)}).result()
    threads.close()

    assert both == {min(before + 3, 19)}
    assert os.nice(0) == before
