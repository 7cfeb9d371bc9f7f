"""An ingester rejects reads from callers with an outdated view of the holder keys."""

import pytest

from loki_py.holders.stamps import LAG_NS_MAX, Stamps


def stamps_of(*digests):
    """Return a history of holder keys with these hashes, at revisions 10, 20 and so on.

    All changes are seen at time 0.
    """
    stamps = Stamps()
    for number, digest in enumerate(digests, start=1):
        stamps.note(digest, 10 * number, now_ns=0)
    return stamps


@pytest.mark.parametrize("is_unreachable", [False, True])
def test_reader_that_lacks_a_change_is_rejected_after_the_allowed_lag(is_unreachable):
    stamp, ours = (
        stamps_of("a").stamp(is_unreachable=is_unreachable),
        stamps_of("a", "b"),
    )

    assert not ours.is_outdated(stamp, now_ns=LAG_NS_MAX - 1)
    assert ours.is_outdated(stamp, now_ns=LAG_NS_MAX)


def test_ingester_that_has_just_started_rejects_an_outdated_reader_at_once():
    """It cannot know how old a change is that the reader lacks: it may be hours old."""
    stamp, ours = stamps_of("a").stamp(is_unreachable=False), Stamps()
    ours.note("b", 20, now_ns=0)

    assert ours.is_outdated(stamp, now_ns=0)


def test_lagging_ingester_does_not_reject_a_newer_reader():
    stamp = stamps_of("a", "b").stamp(is_unreachable=False)

    assert not stamps_of("a").is_outdated(stamp, now_ns=LAG_NS_MAX)


@pytest.mark.parametrize("is_unreachable", [False, True])
def test_reader_with_the_same_holder_keys_is_accepted_at_any_revision(is_unreachable):
    stamp = stamps_of("a").stamp(is_unreachable=is_unreachable)

    assert not stamps_of("b", "a", "a").is_outdated(stamp, now_ns=LAG_NS_MAX)


def test_outdated_reader_without_etcd_is_rejected_even_if_revisions_were_reset():
    stamp = stamps_of("a", "b", "c").stamp(is_unreachable=True)

    assert stamps_of("d").is_outdated(stamp, now_ns=LAG_NS_MAX)


@pytest.mark.parametrize("stamp", ["", "b", "b@", "b@x", "b@-1"])
def test_reader_whose_view_of_the_holder_keys_is_malformed_counts_as_outdated(stamp):
    assert stamps_of("a").is_outdated(stamp, now_ns=0)
