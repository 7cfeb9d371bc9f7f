"""Unpack the archives that the tests keep."""

import tarfile


def extract(path, folder):
    """Debian 12's Python has no extraction filters; later ones warn without one."""
    options = {"filter": "data"} if hasattr(tarfile, "data_filter") else {}
    with tarfile.open(path) as archive:
        archive.extractall(folder, **options)
