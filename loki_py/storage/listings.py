"""Follow the pages of a listing of S3 or GCS until the bucket says that it is whole."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from loki_py.errors import Unavailable

PAGES_MAX = 1_000_000


class Position(NamedTuple):
    """Where a page begins; at most one attribute is set.

    Attributes:
        token: from the page before.
        marker: the last name so far, for a request in version 1 of the protocol.
            Servers without tokens, such as older releases of Ceph, know only that.
    """

    token: str = ""
    marker: str = ""


@dataclass(frozen=True, slots=True)
class Page[T]:
    """One response; `is_truncated` is None if it does not say."""

    objects: Mapping[str, T]
    folders: Sequence[str]
    is_truncated: bool | None
    token: str


def whole_listing[T](
    request: Callable[[Position], Page[T]], what: str
) -> Iterator[Page[T]]:
    """Yield all pages; `what` begins an error's message.

    Raises: Unavailable if the listing neither ends nor advances.
    """
    position, last = Position(), ""
    asked = {position}
    for _ in range(PAGES_MAX):
        page = request(position)
        if position.marker:  # some servers repeat the marker's folder
            objects = {key: each for key, each in page.objects.items() if key > last}
            folders = [name for name in page.folders if name > last]
            page = replace(page, objects=objects, folders=folders)
        yield page
        names = [*page.objects, *page.folders]
        if page.is_truncated is False or not (page.is_truncated or page.token or names):
            return
        last = max([last, *names])
        position = Position(token=page.token) if page.token else Position(marker=last)
        if position in asked:
            break
        asked.add(position)
    raise Unavailable(
        f"{what}: the listing is truncated after {last!r}, and cannot be continued"
    )
