"""Keep objects readable at the location where earlier versions stored them.

Earlier versions ignored Loki's prefixes and named stores, so they wrote to a different
place, called the former location. The configured location may be empty while the former
location has objects. Those objects belong either to this installation or to another
installation that shares the bucket. We keep using the objects only if they are provably
ours, and otherwise let the operator decide. Blocking.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from loki_py.base.runtime.logs import logger_of
from loki_py.config.schema import Config
from loki_py.datadir.installation import instance_id_of
from loki_py.model.object_keys import parts_of_key
from loki_py.storage.abc import ObjectStore, StoreRefused

MARK = "uses-configured-store"
"""The name of an empty marker file in the data directory. It records that the directory
was never used with an earlier version's object location."""

log = logger_of("store")


def mark_if_new(config: Config) -> None:
    """Create the `MARK` file, unless an ingester has already used the directory."""
    if not Path(config.block_directory).exists():
        with suppress(OSError):  # without an ingester, the directory may not exist
            Path(config.common.path_prefix, MARK).touch()


def choose_store(
    config: Config, configured: ObjectStore, former: ObjectStore
) -> ObjectStore:
    """Return the store that has this installation's objects.

    Raises: StoreRefused if it is unclear which store that is; Unavailable.
    """
    storage = config.common.storage
    assert storage.former is not None
    if next(_writers(configured), None) is not None:
        return configured
    own = instance_id_of(config.common.instance_id)
    writers: set[str] = set()
    # If we may not list the former location, its objects cannot be ours.
    with suppress(StoreRefused):
        for writer in _writers(former):
            writers.add(writer)
            if writer not in {own, ""}:
                break
    if not writers:
        return configured
    old, new = config.place_of(storage.former), config.place_of(storage)
    advice = (
        f"to use {new}, stop the store and move the tenants' folders and @store there; "
        f"to stay with {old}, remove object_prefix, storage_prefix or the named store"
    )
    is_upgraded = (
        Path(config.block_directory).exists()
        and not Path(config.common.path_prefix, MARK).exists()
    )
    if is_upgraded and writers - {""} == {own}:
        log.warning(
            "using the object location of an earlier version", place=old, advice=advice
        )
        return former
    raise StoreRefused(
        f"{new} is empty, but {old} has objects, perhaps of an earlier version that "
        f"ignored this setting. If they are this installation's: {advice}. If they are "
        "another's, name the store and its prefix in common.storage itself"
    )


def _writers(store: ObjectStore) -> Iterator[str]:
    """Yield the instance id of each pack's writer, and "" per tenant with rules."""
    for folder in store.folders(""):
        packs = map(parts_of_key, store.list(f"{folder}/packs/"))
        yield from (parts.writer for parts in packs if parts is not None)
        if any(key.endswith(".json") for key in store.list(f"{folder}/rules/")):
            yield ""
