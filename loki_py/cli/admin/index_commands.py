"""`loki-py verify` and `loki-py index`: check a store, and repair its index.

Both commands open the object store directly, using the server's settings.
"""

import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from loki_py.cli.options import argument, option
from loki_py.cli.terminal import say, shown

if TYPE_CHECKING:
    from loki_py.config.schema import Config

PROGRESS_S = 2.0
"""The interval between progress lines."""

_BUCKET_KEYS = {
    "s3": "common.storage.s3.bucketnames",
    "az": "common.storage.azure.container_name",
    "gs": "common.storage.gcs.bucket_name",
}

app = typer.Typer(help="Repair the index of a store.", no_args_is_help=True)

Tenants = Annotated[list[str] | None, argument("Default: all tenants.", "TENANT…")]
ConfigFile = Annotated[
    Path | None,
    option("The server's configuration file.", "--config", "-c", readable=False),
]
DataDir = Annotated[str, typer.Option(help="The server's directory. Default: ./data.")]
BucketUrl = Annotated[
    str, typer.Option(help="The store: s3://, az:// or gs://, then bucket/prefix.")
]
Assignments = Annotated[
    list[str] | None, typer.Option("--set", help="Set a key, as key.path=value.")
]
ExpandEnv = Annotated[
    bool, option("Replace ${NAME:default} in the file.", "--config.expand-env")
]


def verify(
    tenants: Tenants = None,
    *,
    config: ConfigFile = None,
    data_dir: DataDir = "",
    bucket: BucketUrl = "",
    assignments: Assignments = None,
    expand_env: ExpandEnv = False,
) -> None:
    """Check a bucket or directory against its index and checksums; change nothing."""
    from loki_py.app.checks.store_checks import verify_all  # noqa: PLC0415  # quick start

    if tenants and "://" in tenants[0] and not bucket:  # no tenant has a slash
        bucket, *tenants = tenants
    sizes: dict[str, int] = {}
    next_s = 0.0

    def show_progress(tenant: str, done_bytes: int, total_bytes: int) -> None:
        nonlocal next_s
        is_new, sizes[tenant] = tenant not in sizes, total_bytes
        if is_new or time.monotonic() >= next_s:
            next_s = time.monotonic() + PROGRESS_S
            say(
                f"{tenant}: {done_bytes / 1e6:,.1f} of {total_bytes / 1e6:,.1f} MB read"
            )

    settings = settings_of(config, data_dir, assignments, bucket, expand_env=expand_env)
    # With only a bucket's URL, the default directory may be that of another store.
    has_disk = bool(data_dir or config or not bucket)
    count = 0
    for each in verify_all(settings, tenants or (), show_progress, has_disk=has_disk):
        count += 1
        print(f"{shown(each.problem)}\n  repair: {each.repair}")
    print(
        f"tenants: {len(sizes)}, packs: {sum(sizes.values()) / 1e6:,.1f} MB, "
        f"problems: {count}"
    )
    if count:
        raise typer.Exit(1)


@app.command()
def rebuild(
    tenants: Tenants = None,
    *,
    config: ConfigFile = None,
    data_dir: DataDir = "",
    bucket: BucketUrl = "",
    assignments: Assignments = None,
    expand_env: ExpandEnv = False,
) -> None:
    """Make the index match the packs; no server may write to the store."""
    from loki_py.app.checks.store_checks import rebuild_all  # noqa: PLC0415  # quick start

    settings = settings_of(config, data_dir, assignments, bucket, expand_env=expand_env)
    has_problems = False
    for tenant, found in rebuild_all(settings, tenants or ()):
        has_problems |= bool(found.problems)
        for line in (
            *(f"missing, and no longer in the index: {key}" for key in found.lost),
            *(f"not repaired: {problem}" for problem in found.problems),
            *([] if found.problems else [f"{found.packs_count} packs"]),
        ):
            print(shown(f"{tenant} {found.day}: {line}"))
    if has_problems:
        raise typer.Exit(1)


def settings_of(
    config: Path | None,
    data_dir: str,
    assignments: list[str] | None,
    bucket: str = "",
    *,
    expand_env: bool = False,
) -> Config:
    from loki_py.cli import settings as reading  # noqa: PLC0415  # quick start

    shortcuts = {"common.path_prefix": data_dir}
    if bucket:
        scheme, _, path = bucket.partition("://")
        name, _, prefix = path.partition("/")
        if scheme not in _BUCKET_KEYS or not name:
            raise typer.BadParameter("the bucket is not an s3://, az:// or gs:// URL")
        shortcuts |= {_BUCKET_KEYS[scheme]: name, "common.storage.prefix": prefix}
    settings, notes = reading.read_config(
        config, shortcuts, (), assignments or (), expand_env=expand_env
    )
    remote = settings.common.storage.remote
    if bucket and not (remote and bucket.startswith(remote.address)):
        raise typer.BadParameter("the configuration chooses another kind of store")
    reading.start_logs(settings, [n for n in notes if n[0] == reading.ESCAPES_KEY])
    return settings
