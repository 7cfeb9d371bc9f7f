"""Remote write delivers samples in order and once, despite failures and restarts."""

import asyncio
from functools import partial

import pytest
from fakes import waiting
from fakes.format_pages import hex_example
from fakes.http_receiver import HttpReceiver
from fakes.rigs.remote_writes import HOUR_NS, Writing, arrived, names

from loki_py.ruler import remote_write, sample_files
from loki_py.wire.remote_write import decompressed, encode_samples

eventually = partial(waiting.eventually, seconds=10)


@pytest.fixture
def receiver():
    with HttpReceiver() as running:
        yield running


async def test_samples_of_one_timestamp_are_sent_in_one_request(tmp_path, receiver):
    url = f"{receiver.url}/api/v1/write?a=b"
    async with Writing(tmp_path, url, headers={"X-Extra": "1"}) as writing:
        await writing.write(1, 2)
        await eventually(receiver.bodies)

    [received] = receiver.received
    assert names(receiver) == [[1, 2]]
    assert received.path == "/api/v1/write?a=b"
    assert received.headers["Content-Encoding"] == "snappy"
    assert received.headers["Content-Type"] == "application/x-protobuf"
    assert received.headers["X-Prometheus-Remote-Write-Version"] == "0.1.0"
    assert received.headers["X-Scope-OrgID"] == "t"
    assert received.headers["X-Extra"] == "1"
    assert list(tmp_path.rglob("*.*")) == []


@pytest.mark.parametrize("status", [500, 503, 429])
async def test_failed_request_is_retried_before_later_samples_are_sent(
    tmp_path, receiver, status
):
    receiver.statuses = [status] * 3
    async with Writing(tmp_path, receiver.url) as writing:
        await writing.write(1)
        await eventually(lambda: len(receiver.received) >= 2)
        await writing.write(2)
        await eventually(lambda: arrived(receiver) == [1, 2])

    assert len({each.body for each in receiver.received[:4]}) == 1
    assert writing.metric("samples_retried_total") == 3
    assert writing.metric("samples_total") == 2


async def test_samples_wait_on_disk_while_the_receiver_is_down(tmp_path, receiver):
    """The samples also survive a kill of the process that queued them."""
    with HttpReceiver() as gone:
        pass
    away = Writing(tmp_path, gone.url)
    for number in range(5):
        await away.write(number)
    await away.kill()

    async with Writing(tmp_path, receiver.url) as later:
        await eventually(lambda: arrived(receiver) == [0, 1, 2, 3, 4])
        await eventually(lambda: later.metric("samples_pending") == 0)


async def test_other_files_in_the_folder_are_left_alone(tmp_path, receiver):
    folder = tmp_path / "t" / "prom"
    folder.mkdir(parents=True)
    for name in ("notes.open", "1-2.samples", "x"):
        (folder / name).write_text("x")
    async with Writing(tmp_path, receiver.url) as writing:
        await writing.write(1)
        await eventually(lambda: arrived(receiver) == [1])

    assert len(list(folder.iterdir())) == 3


async def test_sample_files_written_by_a_newer_release_are_left_alone(
    tmp_path, receiver
):
    folder = tmp_path / "t" / "prom"
    folder.mkdir(parents=True)
    newer = b"".join(sample_files.encode_frame(2, [b"other"], seed=0))
    for name in ("1-1-1.samples", "2.open"):
        (folder / name).write_bytes(newer)
    async with Writing(tmp_path, receiver.url) as writing:
        await writing.write(1)
        await eventually(lambda: arrived(receiver) == [1])

    assert [path.read_bytes() for path in folder.iterdir()] == [newer] * 2


async def test_full_disk_loses_samples_and_reports_it(tmp_path, receiver, monkeypatch):
    """Samples written after space is freed are sent."""
    async with Writing(tmp_path, receiver.url) as writing:
        await writing.write(1)
        await eventually(lambda: arrived(receiver) == [1])
        with monkeypatch.context() as patch:
            patch.setattr(sample_files, "encode_frame", full)
            await writing.write(2)
            assert writing.metric("appender_ready") == 0
        await writing.write(3)
        assert writing.metric("appender_ready") == 1
        await eventually(lambda: arrived(receiver) == [1, 3])


def full(*_, **__):
    raise OSError(28, "No space left on device")


async def test_rejected_sample_does_not_drop_the_rest_of_its_batch(tmp_path, receiver):
    receiver.refuses = lambda body: b"series_3" in decompressed(body)
    async with Writing(
        tmp_path, receiver.url, queue={"batch_send_deadline": "50ms"}
    ) as writing:
        for number in range(8):
            await writing.write(number)
        await eventually(lambda: arrived(receiver) == [0, 1, 2, 4, 5, 6, 7])

    assert writing.metric("samples_failed_total") == 1


async def test_batch_splitting_is_bounded_if_the_receiver_rejects_everything(
    tmp_path, receiver
):
    receiver.refuses = lambda _: True
    with HttpReceiver() as gone:
        pass
    away = Writing(tmp_path, gone.url, queue={"max_samples_per_send": 100})
    for number in range(200):
        await away.write(number)
    await away.kill()

    async with Writing(tmp_path, receiver.url) as writing:
        await eventually(lambda: writing.metric("samples_failed_total") == 200)
        await eventually(lambda: writing.metric("samples_pending") == 0)
        assert len(receiver.received) <= 2 * (remote_write.SPLITS_MAX + 4) + 2
        receiver.refuses = lambda _: False
        await writing.write(200)
        await eventually(lambda: arrived(receiver) == [200])


async def test_samples_that_are_too_old_are_dropped(tmp_path, receiver):
    receiver.statuses = [500] * 1000
    async with Writing(tmp_path, receiver.url) as writing:
        await writing.write(1)
        await eventually(lambda: receiver.received)
        writing.clock.advance(5 * HOUR_NS)
        await eventually(lambda: writing.metric("samples_dropped_total") == 1)
        receiver.statuses = []
        await writing.write(2)
        await eventually(lambda: arrived(receiver) == [2])


async def test_oldest_samples_are_dropped_when_the_queue_exceeds_its_size_limit(
    tmp_path, receiver, monkeypatch
):
    monkeypatch.setattr(sample_files, "QUEUE_BYTES_MAX", 400)
    receiver.hang()
    async with Writing(
        tmp_path, receiver.url, queue={"max_samples_per_send": 1}
    ) as writing:
        for number in range(50):
            await writing.write(number)
        assert writing.metric("samples_dropped_total") > 30
        assert sum(each.stat().st_size for each in tmp_path.rglob("*.samples")) <= 400
        receiver.resume()
        await eventually(lambda: arrived(receiver)[-1:] == [49])


async def test_receiver_that_hangs_delays_no_other_tenant(
    tmp_path, receiver, monkeypatch
):
    monkeypatch.setattr(remote_write, "SHUTDOWN_SEND_S", 0.01)
    with HttpReceiver() as hanging:
        hanging.hang()
        writing = Writing(tmp_path, receiver.url)
        other = writing.config.model_copy(update={"url": hanging.url})
        writing.writer.receivers_of = lambda t: {
            "p": other if t == "slow" else writing.config
        }
        async with writing:
            await writing.write(1, tenant="slow")
            await writing.write(2)
            await eventually(lambda: arrived(receiver) == [2])


async def test_write_relabel_configs_are_applied(tmp_path, receiver):
    steps = [
        {"source_labels": ["__name__"], "regex": "series_1", "action": "drop"},
        {"target_label": "source", "replacement": "loki"},
    ]
    async with Writing(tmp_path, receiver.url, write_relabel_configs=steps) as writing:
        await writing.write(1, 2)
        await eventually(receiver.bodies)

    assert names(receiver) == [[2]]
    assert b"source\x12\x04loki" in decompressed(receiver.received[0].body)


async def test_invalid_or_drop_all_relabeling_does_not_fail_the_write(
    tmp_path, receiver
):
    """Startup rejects invalid relabeling, but a tenant override can add it later."""
    steps = [{"source_labels": ["a"], "regex": "("}]
    async with Writing(tmp_path, receiver.url, write_relabel_configs=steps) as writing:
        await writing.write(1)
        assert writing.metric("appender_ready") == 0
    drop = [{"action": "drop"}]
    async with Writing(tmp_path, receiver.url, write_relabel_configs=drop) as writing:
        await writing.write(1)
    assert receiver.received == []


def test_example_in_the_docs_matches_the_writer(tmp_path):
    example = hex_example("samples.md", "samples-frame")
    (tmp_path / "example").write_bytes(example)
    [part] = sample_files.read_parts(tmp_path / "example")
    series = ((("__name__", "a"),), 1.0)
    assert decompressed(part.request) == encode_samples([series], at_ms=part.at_ms)

    files = sample_files.SampleFiles(tmp_path, samples_max=1)
    files.add(part)
    assert files.closed[0].path.name == "1-1-1700000000000.samples"
    assert files.closed[0].path.read_bytes() == example


def test_truncated_sample_file_yields_its_complete_batches(tmp_path):
    files = sample_files.SampleFiles(tmp_path, samples_max=100)
    files.start()
    for number in range(3):
        files.add(sample_files.SampleBatch(number, 1, b"request"))
    [path] = tmp_path.glob("*.open")
    whole = path.read_bytes()
    files.cut()

    for size in range(len(whole)):
        path.write_bytes(whole[:size])
        parts = sample_files.read_parts(path)
        assert [part.at_ms for part in parts] == list(range(size * 3 // len(whole)))


async def test_queue_of_a_tenant_no_longer_served_is_drained_and_then_removed(
    tmp_path, receiver
):
    async with Writing(tmp_path, receiver.url) as writing:
        await writing.write(1)
        [queue] = writing.writer._queues.values()
        writing.writer.release("t")
        await asyncio.wait_for(queue._task, 10)

        assert arrived(receiver) == [1]
        assert writing.writer._queues == {}
        assert not any(metric.samples for metric in writing.registry.collect())
        assert not (tmp_path / "t" / "prom").exists()
        await writing.write(2)

    assert arrived(receiver) == [1, 2]


async def test_queue_that_is_due_for_removal_is_kept_if_its_tenant_writes_again(
    tmp_path, receiver
):
    async with Writing(tmp_path, receiver.url) as writing:
        await writing.write(1)
        writing.writer.release("t")
        await writing.write(2)

    assert arrived(receiver) == [1, 2]
    assert writing.metric("storage_samples_total") == 2
