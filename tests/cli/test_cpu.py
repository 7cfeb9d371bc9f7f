"""A CPU that is too old for Polars gets an error message instead of a crash."""

import pytest
from polars import _cpu_check

from loki_py.cli import main


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_server_refuses_to_start_without_avx2(run, monkeypatch):
    def import_polars():
        _cpu_check.check_cpu_flags("+avx2")
        pytest.fail("the import went on")

    monkeypatch.setattr(_cpu_check, "_read_cpu_flags", lambda: {"avx2": False})
    monkeypatch.setattr(main, "_prepare_process", import_polars)

    status, _, errors = run("serve")

    assert status == 2
    assert errors.startswith("loki-py: this CPU lacks AVX2")
