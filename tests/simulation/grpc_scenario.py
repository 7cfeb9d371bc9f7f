"""Exercise the gRPC features that the store uses, on real or simulated gRPC.

python -m simulation.grpc_scenario real|simulated PORT
"""

import asyncio
import json
import sys

import grpc
from simulation.platform.grpc_network import GrpcNetwork
from simulation.platform.loop import Loop
from simulation.platform.network import Network
from simulation.platform.scheduler import SCHEDULER, Process, Signal

from loki_py.cluster.transport.network import TcpNetwork


class Service:
    def __init__(self) -> None:
        self.hanging, self.cancelled = asyncio.Queue(), asyncio.Queue()

    def handler(self):
        unary = grpc.unary_unary_rpc_method_handler
        methods = {
            name: unary(getattr(self, name)) for name in ("echo", "fail", "hang")
        }
        methods["count"] = grpc.unary_stream_rpc_method_handler(self.count)
        methods["talk"] = grpc.stream_stream_rpc_method_handler(self.talk)
        return grpc.method_handlers_generic_handler("test", methods)

    async def echo(self, data, call):
        return data + dict(call.invocation_metadata())["suffix"].encode()

    async def fail(self, _data, call):
        await call.abort(grpc.StatusCode.ABORTED, "no", (("why-bin", b"because"),))

    async def hang(self, _data, _call):
        self.hanging.put_nowait(True)
        try:
            await asyncio.Event().wait()
        finally:
            self.cancelled.put_nowait("cancelled")

    async def talk(self, _requests, call):
        while data := await call.read():
            await call.write(data * 2)

    async def count(self, data, call):
        yield b"1"
        yield b"2"
        if data:
            await getattr(self, data.decode())(data, call)


async def outcome_of(begin) -> str:
    try:
        return repr(await begin())
    except grpc.aio.AioRpcError as error:
        return f"{error.code().name} {dict(error.trailing_metadata()).get('why-bin')}"
    except (grpc.aio.UsageError, asyncio.CancelledError) as error:
        return type(error).__name__


async def observe(network, address: str) -> dict[str, str]:
    service, server = Service(), network.server((), calls_max=100)
    server.add_generic_rpc_handlers([service.handler()])
    server.add_insecure_port(address)
    await server.start()
    channel = network.channel(address, None, ())

    def call(name, on=channel, timeout=30):
        method = on.unary_unary(f"/test/{name}")
        return method(b"a", timeout=timeout, metadata=[("suffix", "b")])

    async def whole(data):
        return [each async for each in channel.unary_stream("/test/count")(data)]

    async def read_to_end():
        stream = channel.unary_stream("/test/count")(b"")
        return [await stream.read(), await stream.read(), await stream.read()]

    async def cancel_stream():
        stream = channel.unary_stream("/test/count")(b"hang")
        for _ in range(2):
            await stream.read()
        await service.hanging.get()
        stream.cancel()
        return await service.cancelled.get()

    async def talk():
        stream, heard = channel.stream_stream("/test/talk")(), []
        for data in (b"a", b"b", b""):
            await stream.write(data)
            heard.append(await stream.read())
        return heard

    async def interrupted(running, interrupt):
        await service.hanging.get()
        await interrupt()
        await service.cancelled.get()
        return await running

    async def wait():
        pass

    other = network.channel(address, None, ())
    scenario = {
        "a response": lambda: call("echo"),
        "an error": lambda: call("fail"),
        "an unknown method": lambda: call("other"),
        "a stream": lambda: whole(b""),
        "the end of a stream": read_to_end,
        "an error in a stream": lambda: whole(b"fail"),
        "a cancelled stream": cancel_stream,
        "a stream in both directions": talk,
        "a deadline": lambda: interrupted(call("hang", timeout=1), wait),
        "a channel that closes": lambda: interrupted(call("hang", other), other.close),
        "a closed channel": lambda: call("echo", other),
        "a server that stops": lambda: interrupted(
            call("hang"), lambda: server.stop(0.1)
        ),
        "a stopped server": lambda: call("echo"),
    }
    found = {name: await outcome_of(begin) for name, begin in scenario.items()}
    await channel.close()
    return found


def simulated(address: str) -> dict[str, str]:
    found, ended = {}, Signal()

    async def work():
        found.update(await observe(GrpcNetwork(Network(lambda _: None)), address))
        ended.notify()

    def main():
        loop = Loop(Process("node"), SCHEDULER.fail)
        loop.call_soon(loop.create_task, work())
        ended.wait_for(lambda: found)

    SCHEDULER.run(Process("operator"), main)
    assert SCHEDULER.failure is None, SCHEDULER.failure
    return found


if __name__ == "__main__":
    where = f"127.0.0.1:{sys.argv[2]}"
    is_real = sys.argv[1] == "real"
    seen = asyncio.run(observe(TcpNetwork(), where)) if is_real else simulated(where)
    sys.stdout.write(json.dumps(seen))
