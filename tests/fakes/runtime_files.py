"""The tenants' limits in the text of one runtime file."""

from loki_py.config.runtime_files import parse_runtime_files


def parse_overrides(text, defaults):
    return parse_runtime_files({"overrides.yaml": text}, defaults).tenants
