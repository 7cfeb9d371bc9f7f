"""An import continues after a bad source, and resumes after an interruption."""

import gzip
from threading import Event

import pytest
from fakes.entry_batches import batch_of, entry_rows, rows_of
from hypothesis import given, settings

from loki_py.importing.checkpoints import Checkpoints
from loki_py.importing.files import batches_of
from loki_py.importing.notes import Notes
from loki_py.importing.options import FileOptions, NotALog, NoTimeFound, Unreadable
from loki_py.importing.pipeline import Import, ImportItem
from loki_py.importing.sources import sources_of
from loki_py.model.backfill import BackfillResult
from loki_py.wire.push.decoder import PushDecoder
from loki_py.wire.push.encoding import encode_push


def item_of(name, batches_count, error=None, version=""):
    def batches(_):
        for number in range(batches_count):
            yield batch_of([({"app": name, "env": "a"}, number, f"{name}{number}")])
        if error is not None:
            raise error

    return ImportItem(name, version, 10, batches)


class Store:
    def __init__(self, fails_at=None):
        self.lines, self.fails_at = [], fails_at

    def __call__(self, tenant, batch):
        [line] = batch.line.to_pylist()
        if line == self.fails_at:
            raise ConnectionError
        self.lines.append(line)
        return BackfillResult(stored=1)


def run(folder, store, items):
    messages = []
    with Checkpoints(folder, "command") as checkpoints:
        report = lambda item, text: messages.append(f"{item.name}: {text}")  # noqa: E731
        return Import(store, checkpoints, report).run(items), messages


def test_bad_sources_are_reported_and_the_rest_is_imported(tmp_path):
    store = Store()
    items = [
        item_of("a", 1, Unreadable("cut off")),
        item_of("b", 0, NotALog("binary")),
        item_of("c", 0, PermissionError(13, "Permission denied")),
        item_of("d", 2),
    ]

    totals, messages = run(tmp_path, store, items)

    assert sorted(store.lines) == ["a0", "d0", "d1"]
    assert messages == ["a: cut off", "b: skipped: binary", "c: Permission denied"]
    assert (totals.read, totals.result.stored, totals.failed, totals.not_logs) == (
        3,
        3,
        2,
        1,
    )
    assert (totals.bounds_ns, totals.shared_labels) == ((0, 1), {("env", "a")})


@pytest.mark.parametrize("version", ["", "changed"])
def test_interrupted_import_resumes_unless_the_source_has_changed(tmp_path, version):
    with pytest.raises(ConnectionError):
        run(tmp_path, Store(fails_at="b3"), [item_of("a", 2), item_of("b", 6)])
    store, items = Store(), [item_of("a", 2), item_of("b", 6, version=version)]

    totals, _ = run(tmp_path, store, items)

    assert sorted(store.lines) == [f"b{n}" for n in range(0 if version else 3, 6)]
    assert totals.finished_before == 1
    assert list(tmp_path.iterdir()) == []


def test_import_works_even_if_no_checkpoint_can_be_written(tmp_path):
    (tmp_path / "file").touch()

    totals, _ = run(tmp_path / "file" / "folder", Store(), [item_of("a", 2)])

    assert totals.result.stored == 2


def test_folders_and_globs_yield_each_file_once(tmp_path):
    for name in ("a.log", "sub/b[1].log.gz", ".git/c.log", "sub/.hidden"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(gzip.compress(b""))
    arguments = [f"{tmp_path}/**/*.gz", f"{tmp_path}/sub/b[1].log.gz", str(tmp_path)]

    assert [each.name for each in sources_of(arguments, Event())] == [
        f"{tmp_path}/sub/b[1].log.gz",
        f"{tmp_path}/a.log",
    ]
    with pytest.raises(Unreadable, match=r"\*\.txt: there is no file"):
        sources_of([f"{tmp_path}/*.txt"], Event())


def labelled_entries(path):
    return [
        (labels["service_name"], line)
        for source in sources_of([str(path)], Event())
        for batch in batches_of(source, FileOptions(), Notes())
        for labels, _, line, *_ in rows_of(batch)
    ]


def test_file_without_times_is_skipped_in_a_folder_but_fails_if_it_is_named(tmp_path):
    (tmp_path / "README").write_text("no time\n")

    with pytest.raises(NotALog, match="no time"):
        labelled_entries(tmp_path)
    with pytest.raises(NoTimeFound):
        labelled_entries(tmp_path / "README")


@pytest.mark.parametrize(
    ("settings", "service"), [('{"Name":"/web"', None), ('{"Name":"/web"}', "web")]
)
def test_docker_log_is_named_after_its_container_and_the_settings_are_not_imported(
    tmp_path, settings, service
):
    container, time = "0f" * 32, "2024-03-01T10:00:00Z"
    (folder := tmp_path / container).mkdir()
    (folder / "config.v2.json").write_text(
        settings.replace("{", f'{{"Created":"{time}",')
    )
    (folder / f"{container}-json.log.1").write_text(
        f'{{"log":"hi\\n","stream":"stdout","time":"{time}"}}\n'
    )

    assert labelled_entries(tmp_path) == [(service or container, "hi")]


@settings(max_examples=30)
@given(entry_rows.filter(bool))
def test_encoded_push_decodes_to_the_same_entries(rows):
    batch = batch_of(rows)

    body = encode_push(batch)

    decoded = PushDecoder().decode(
        body, content_type="application/json", decoded_bytes_max=1 << 30
    )

    def plain(some):
        return sorted(
            (sorted(labels.items()), time, line, sorted((metadata | rest).items()))
            for labels, time, line, metadata, rest in rows_of(some)
        )

    assert plain(decoded.batch) == plain(batch)
