"""Fixtures for tests in containers: one engine and one build for all of them."""

import contextlib
import os
import tempfile
from pathlib import Path

import pytest
from containers.engine import Engine
from containers.images import Images
from fakes.log_files import LOGHUB, made_files
from fakes.releases import ROOT

from launcher.programs import VENV


@pytest.fixture(scope="session")
def shared_engine():
    if os.geteuid() != 0:
        pytest.skip("containers need root")
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        storage = stack.enter_context(tempfile.TemporaryDirectory(dir=VENV))
        yield Engine(stack, Path(folder), storage)


@pytest.fixture
def engine(shared_engine):
    yield shared_engine
    shared_engine.clear()


@pytest.fixture(scope="session")
def images(shared_engine):
    with contextlib.ExitStack() as stack:
        yield Images(stack, shared_engine)


@pytest.fixture(scope="session")
def image(images):
    return images.build_store("loki-py", ROOT)


@pytest.fixture(scope="session")
def logs(tmp_path_factory):
    """Return the lines of Loghub's files, or else of generated ones, by file name."""
    real = sorted(Path(LOGHUB).glob("*.log")) if LOGHUB else []
    files = real or made_files(tmp_path_factory.mktemp("logs"))
    return {path.stem: path.read_text().splitlines() for path in files}
