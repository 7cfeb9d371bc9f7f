"""Every program on the page about logging libraries stores its line."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from fakes.waiting import until

PAGE = (Path(__file__).parents[2] / "docs/send/logging-libraries.md").read_text()
PROGRAMS = re.findall(r"(?s)## ([\w-]+)\n\n```(python|js)\n(.*?)```", PAGE)


@pytest.mark.parametrize(
    ("name", "language", "code"), PROGRAMS, ids=[each[0] for each in PROGRAMS]
)
def test_program_stores_its_line(request, server, api, name, language, code):
    is_node = language == "js"
    folder = request.getfixturevalue("node_folder" if is_node else "tmp_path")
    code = code.replace("http://localhost:3100", server.url).replace("shop", name)
    (program := folder / f"example.{language}").write_text(code)

    subprocess.run(["node" if is_node else sys.executable, program], check=True)

    query = f'sum(count_over_time({{service_name="{name}"}} |= "order placed" [1h]))'
    assert until(lambda: api.total(query)) == 1
