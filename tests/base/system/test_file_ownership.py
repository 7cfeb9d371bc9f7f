"""What root creates in the folder of a service belongs to the service."""

import os
from contextlib import suppress

import pytest

from loki_py.base.system.ownership import keeping_owners

SERVICE = 61_234


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_new_files_are_handed_over_after_a_failure_but_no_link_is_followed(tmp_path):
    (data := tmp_path / "data").mkdir()
    os.chown(data, SERVICE, SERVICE)
    (outside := tmp_path / "secret").touch()

    with suppress(KeyError), keeping_owners(data, tmp_path / "absent"):
        (data / "index").mkdir()
        (data / "index" / "file").touch()
        (data / "soft").symlink_to(tmp_path)
        (data / "hard").hardlink_to(outside)
        raise KeyError

    paths = data / "index", data / "index" / "file", outside, tmp_path
    assert [path.stat().st_uid for path in paths] == [SERVICE, SERVICE, 0, 0]
