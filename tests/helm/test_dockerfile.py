"""The Dockerfile: pinned base image, hash-locked packages, non-root user.

These tests check the file's text; those of tests/containers/ build and run it.
"""

import inspect
import json
import re
from pathlib import Path

import botocore.credentials
import botocore.tokens
import pytest
import yaml

from loki_py.base.system.image import VARIABLE
from loki_py.cli import health
from loki_py.config.loader import parse_config

ROOT = Path(__file__).parents[2]
IGNORED = (ROOT / ".dockerignore").read_text().splitlines()


def instructions(text):
    """Return (keyword, arguments) pairs; drop comments and join continued lines."""
    lines = [line for line in text.splitlines() if not line.lstrip().startswith("#")]
    joined = "\n".join(lines).replace("\\\n", " ")
    return [
        (word.upper(), " ".join(rest.split()))
        for word, _, rest in (line.partition(" ") for line in joined.splitlines())
        if word
    ]


ALL = instructions((ROOT / "Dockerfile").read_text())
STARTS = [index for index, (word, _) in enumerate(ALL) if word == "FROM"]
BUILD, LAST = ALL[STARTS[0] : STARTS[1]], ALL[STARTS[1] :]


def only(stage, word):
    found = [rest for name, rest in stage if name == word]
    assert len(found) == 1, (word, found)
    return found[0]


def test_dockerfile_has_a_build_stage_and_a_runtime_stage():
    assert len(STARTS) == 2


def test_base_image_is_pinned_to_a_patch_release_and_a_distribution():
    image = only(ALL[: STARTS[0]], "ARG").removeprefix("PYTHON_IMAGE=")

    assert re.fullmatch(
        r"python:\d+\.\d+\.\d+-slim-[a-z]+(@sha256:[0-9a-f]{64})?", image
    )
    for index in STARTS:
        assert ALL[index][1].split()[0] == "${PYTHON_IMAGE}"


def test_base_image_has_a_python_that_the_project_supports():
    image = only(ALL[: STARTS[0]], "ARG")
    minor = int(re.search(r":3\.(\d+)\.", image)[1])
    least = re.search(
        r'requires-python = ">=3\.(\d+)"', (ROOT / "pyproject.toml").read_text()
    )

    assert minor >= int(least[1])


def test_packages_come_from_the_lock_file_with_their_hashes():
    runs = [rest for word, rest in BUILD if word == "RUN"]
    fetching = [run for run in runs if "--requirement requirements.lock" in run]
    lock = (ROOT / "requirements.lock").read_text()

    assert len(fetching) == 1
    for option in ("--require-hashes", "--no-deps", "--only-binary :all:"):
        assert option in fetching[0]
    pins = re.findall(r"^[\w.\[\]-]+==", lock, re.MULTILINE)
    assert len(pins) == len(re.findall(r"^[^\s#]", lock, re.MULTILINE))


def test_image_gets_the_extras_in_the_versions_that_the_tests_use():
    def pins_in(*suffixes):
        text = "".join((ROOT / f"requirements{s}.lock").read_text() for s in suffixes)
        return set(re.findall(r"^\S+==\S+", text, re.MULTILINE))

    assert set() < pins_in("-extras") <= pins_in("-test", "-dev")


def test_pip_install_never_uses_the_package_index():
    for run in (rest for word, rest in ALL if word == "RUN"):
        for command in run.split("&&"):
            if " install " in command and "pip" in command:
                assert "--no-index" in command
                assert "--find-links wheels" in command
    assert not [rest for word, rest in LAST if word == "RUN" and "pip" in rest]


def test_lock_file_is_copied_before_the_source_code():
    copies = [rest for word, rest in BUILD if word == "COPY"]

    assert copies[0] == "requirements.lock requirements-extras.lock ./"
    assert copies[-1].startswith("loki_py/")


def test_runtime_stage_copies_only_the_installed_program():
    copies = [rest for word, rest in LAST if word == "COPY"]

    assert copies == ["--from=build /opt/loki-py /opt/loki-py"]


def test_user_is_numeric_not_root_and_matches_the_chart():
    user = only(LAST, "USER")
    values = yaml.safe_load((ROOT / "helm" / "loki-py" / "values.yaml").read_text())
    context = values["podSecurityContext"]

    assert user == f"{context['runAsUser']}:{context['runAsGroup']}"
    assert not user.startswith("0")
    after = [word for word, _ in LAST[LAST.index(("USER", user)) :]]
    assert "RUN" not in after


def test_tini_is_the_first_process_and_passes_signals_on():
    entry = json.loads(only(LAST, "ENTRYPOINT"))

    assert entry == ["/usr/bin/tini", "--", "loki-py"]
    installed = only(LAST, "RUN")
    assert "--no-install-recommends tini=" in installed
    assert "rm -rf /var/lib/apt/lists/*" in installed


def test_health_check_has_time_to_report_a_silent_server():
    options, _, command = only(LAST, "HEALTHCHECK").partition("CMD ")

    assert json.loads(command) == ["loki-py", "health"]
    assert int(re.search(r"--timeout=(\d+)s", options)[1]) > health.TIMEOUT_S
    assert "--start-period=" in options


def test_defaults_are_in_the_environment_which_arguments_do_not_replace():
    variables = dict(each.split("=") for each in only(LAST, "ENV").split())
    volume = only(LAST, "VOLUME")

    assert json.loads(only(LAST, "CMD")) == ["serve"]
    assert variables[VARIABLE] == f"{volume}:{volume}/data:/loki"
    assert "3100" in only(LAST, "EXPOSE").split()


def test_image_keeps_the_aws_services_that_give_credentials():
    kept = re.search(r"! -regex '\.\*/\((.+?)\)'", BUILD[-1][1])[1].split("|")
    source = "".join(map(inspect.getsource, [botocore.credentials, botocore.tokens]))

    used = re.findall(r"""client\w*\(\s*(?:[\w.]+, )?["']([a-z-]+)["']""", source)

    assert {"s3", "sqs", *used} == set(kept)


def test_image_has_a_config_file_at_the_same_path_as_lokis_image():
    """Compose files for Loki refer to this file."""
    [text] = re.findall(
        r"printf '(.+?)' > /etc/loki/local-config.yaml", only(LAST, "RUN")
    )

    config = parse_config(text.replace("\\n", "\n"))

    assert "path_prefix" not in config.common.model_fields_set
    assert not config.auth_enabled


def test_image_does_not_disable_python_assertions():
    assert not [rest for word, rest in ALL if word == "ENV" and "OPTIMIZE" in rest]


@pytest.mark.parametrize("word", ["ADD", "MAINTAINER", "ONBUILD", "SHELL"])
def test_dockerfile_avoids_discouraged_instructions(word):
    assert word not in {name for name, _ in ALL}


def test_no_secret_is_passed_to_the_build():
    names = [rest.partition("=")[0] for word, rest in ALL if word in {"ARG", "ENV"}]

    assert not [n for n in names if re.search("KEY|TOKEN|SECRET|PASSWORD", n)]


def test_build_context_contains_only_the_copied_files():
    allowed = {line[1:].rstrip("/") for line in IGNORED if line.startswith("!")}
    copied = {
        source.rstrip("/")
        for word, rest in BUILD
        if word == "COPY"
        for source in rest.split()[:-1]
    }

    assert "*" in IGNORED
    assert allowed == copied
    assert all((ROOT / name).exists() for name in allowed)
