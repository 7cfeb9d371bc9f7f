"""Run Helm on the chart, without the user's own Helm or Kubernetes settings."""

import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping
from copy import deepcopy
from pathlib import Path
from typing import Any

import yaml
from fakes.required import require

FOLDER = Path(__file__).parents[2] / "helm" / "loki-py"
HELM_S_MAX = 60
NOTES_AS_OBJECT = (
    'notes: {{ include (print .Template.BasePath "/NOTES.txt") . | toJson }}'
)


class HelmFailed(Exception):
    """Helm exited with an error; the message is its output."""


def helm(*arguments, values: Mapping[str, Any], kubeconfig=os.devnull) -> str:
    with tempfile.TemporaryDirectory() as home:
        done = subprocess.run(
            [require("helm"), *arguments, "--namespace=obs", "--values=-"],
            input=json.dumps(values),
            env={"HOME": home, "KUBECONFIG": str(kubeconfig)},
            capture_output=True,
            text=True,
            timeout=HELM_S_MAX,
        )
    if done.returncode:
        raise HelmFailed(done.stdout + done.stderr)
    return done.stdout


def rendered(values: Mapping[str, Any], release: str = "logs") -> list[Any]:
    """Return the objects that the chart renders from the values."""
    text = helm("template", release, FOLDER, values=values)
    return [item for item in yaml.load_all(text, _UniqueKeys) if item is not None]


def notes(values: Mapping[str, Any]) -> str:
    """Return the rendered NOTES.txt.

    `helm template` omits the notes, so a copy of the chart wraps them in a manifest.
    """
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(FOLDER, folder, dirs_exist_ok=True)
        Path(folder, "templates", "text.yaml").write_text(NOTES_AS_OBJECT)
        only = "--show-only=templates/text.yaml"
        text = helm("template", "logs", folder, only, values=values)
    return yaml.safe_load(text)["notes"]


def merged(base: Any, given: Mapping[str, Any]) -> Any:
    """Merge values as Helm does: mappings merge by key, and null removes a key."""
    result = deepcopy(base)
    for key, value in given.items():
        if value is None:
            result.pop(key, None)
        elif isinstance(value, Mapping) and isinstance(result.get(key), dict):
            result[key] = merged(result[key], value)
        else:
            result[key] = deepcopy(value)
    return result


class _UniqueKeys(yaml.CSafeLoader):
    """A loader that rejects duplicate keys, as Kubernetes does."""

    def construct_mapping(self, node, deep=False):  # noqa: FBT002 - inherited API
        keys = [self.construct_object(key, deep=deep) for key, _ in node.value]
        twice = {key for key in keys if keys.count(key) > 1}
        assert not twice, f"{twice} twice{node.start_mark}"
        return super().construct_mapping(node, deep=deep)
