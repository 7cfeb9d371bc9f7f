"""A process imports only the modules that it uses."""

import json
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

IMPORTED = "sorted(sys.modules)"


def evaluate_after(*statements, expression=IMPORTED):
    """Run the statements in a fresh process, then return the expression's value."""
    program = "\n".join(
        (*statements, f"import sys, json; print(json.dumps({expression}))")
    )
    process = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, check=True
    )
    return json.loads(process.stdout)


def imported_by(*statements):
    """Return the modules that a fresh process has imported after the statements."""
    return set(evaluate_after(*statements))


def test_command_line_does_not_import_server_dependencies():
    modules = imported_by("import loki_py.cli.main")

    assert not modules & {"numpy", "polars", "pyarrow", "pydantic", "rich", "uvicorn"}


def test_libraries_of_any_command_get_a_thread_per_usable_core():
    sizes = evaluate_after(
        "import os, sys, loki_py.cli.main as cli",
        "from loki_py.base.system import resources",
        "[os.environ.pop(name, None) for name in resources.POOL_VARIABLES]",
        "resources.usable_cores, cli._run = lambda: 37, lambda: None",
        "cli.main()",
        "import polars, pyarrow",
        expression="[polars.thread_pool_size(), pyarrow.cpu_count()]",
    )

    assert sizes == [37, 37]


def test_plain_server_does_not_import_optional_dependencies():
    """Each of these libraries is imported only if its feature is configured.

    gRPC is for clusters, boto3 for S3, pymemcache for caches and PyJWT for JWTs.
    """
    modules = imported_by(
        "import loki_py.app.serve",
        "import loki_py.cli.settings",
    )

    assert not modules & {
        "aetcd", "boto3", "fastapi", "grpc", "jwt", "opentelemetry.proto", "pymemcache",
    }  # fmt: skip


@pytest.mark.parametrize(
    ("name", "without"),
    [
        ("serve", {"http", "loki_py.client", "loki_py.cli.options", "pydantic"}),
        ("delete", {"loki_py.cli.client_commands", "yaml", "numpy"}),
        ("rules", {"loki_py.cli.client_commands", "pydantic", "numpy"}),
        (
            "query",
            {"loki_py.cli.admin.delete_commands", "loki_py.config.schema", "numpy"},
        ),
    ],
)
def test_command_does_not_import_the_other_commands(name, without):
    statement = f"from loki_py.cli.main import command_line; command_line({name!r})"

    assert not imported_by(statement) & without


def test_verify_config_does_not_import_the_http_server():
    modules = imported_by(
        "from loki_py.cli.main import command_line",
        "command_line()(['serve', '--verify-config'], standalone_mode=False)",
    )

    assert not modules & {"fastapi", "uvicorn"}
