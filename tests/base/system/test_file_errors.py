"""An error of permission names the user, the owner and the remedy."""

import errno
import os

import pytest

from loki_py.base.system.file_errors import described, explained


def error_of(number, path):
    return OSError(number, os.strerror(number), str(path))


@pytest.mark.parametrize("message_of", [described, explained])
def test_denied_access_names_the_nearest_owner(message_of, tmp_path, monkeypatch):
    tmp_path.chmod(0o750)
    owner = f"{tmp_path.stat().st_uid}:{tmp_path.stat().st_gid}"
    monkeypatch.setattr(os, "geteuid", lambda: 7)
    monkeypatch.setattr(os, "getegid", lambda: 8)

    message = message_of(error_of(errno.EACCES, tmp_path / "data/lock"))

    assert f"user 7:8, but {tmp_path} belongs to {owner} (drwxr-x---)" in message
    assert "chown -R 7:8" in message


def test_denied_file_needs_no_change_of_its_folder(tmp_path):
    (key := tmp_path / "key").touch()

    message = described(error_of(errno.EACCES, key))

    assert f"but {key} belongs to" in message
    assert message.endswith(f"`chown {os.geteuid()}:{os.getegid()} FILE`")


def test_read_only_folder_asks_for_a_volume():
    assert "mount a writable volume" in described(error_of(errno.EROFS, "/loki"))


def test_other_errors_get_no_advice():
    assert described(error_of(errno.ENOENT, "a")) == "a: No such file or directory"
    assert described(OSError(errno.EACCES, "port 80")) == "port 80"
    assert described(ValueError("wrong")) == "wrong"
