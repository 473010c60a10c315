"""Listeners and UDP sockets."""

import asyncio
from collections.abc import Callable
from typing import Any, Self

from . import _native
from ._operation import run
from ._transport import Flushes, open_streams
from ._types import Address, ClosedError, Identity


class _Port[Native: (_native.Listener, _native.UdpSocket)]:
    def __init__(self, native: Native) -> None:
        self._native: Native | None = native
        self._operations: set[_native.Operation[Any]] = set()
        self.port = native.port()
        """The port, which the node has chosen if it was given as 0."""

    def close(self) -> None:
        """Frees the port and withdraws its service. Calls that wait raise `ClosedError`."""
        self._native = None
        for operation in self._operations:
            operation.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def _run[T](self, start: Callable[[Native], _native.Operation[T]]) -> T:
        if self._native is None:
            raise ClosedError(f"port {self.port} is closed")
        operation = start(self._native)
        self._operations.add(operation)
        try:
            return await run(operation)
        finally:
            self._operations.discard(operation)


class Listener(_Port[_native.Listener]):
    """A published TCP service. `async for` accepts connections until the listener or its node is closed."""

    def __init__(self, native: _native.Listener, flushes: Flushes) -> None:
        super().__init__(native)
        self._flushes = flushes

    async def accept(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter, Identity]:
        """Waits for a connection, and returns it with the machine that has opened it. Cancelling it loses none."""
        stream, caller = await self._run(_native.Listener.accept)
        return *open_streams(stream, self._flushes, host=None), Identity(*caller)

    def __aiter__(self) -> Listener:
        return self

    async def __anext__(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter, Identity]:
        try:
            return await self.accept()
        except ClosedError:
            raise StopAsyncIteration from None


class UdpSocket(_Port[_native.UdpSocket]):
    """A UDP socket in the mesh."""

    async def sendto(self, datagram: bytes, address: Address) -> None:
        """Sends one datagram. `Node.resolve` finds the address of a name."""
        await self._run(lambda socket: socket.send_to(memoryview(datagram).tobytes(), *address))

    async def recvfrom(self) -> tuple[bytes, Address]:
        """Waits for one datagram, and returns it with its sender, whom `Node.whois` identifies. Cancelling it loses none."""
        return await self._run(_native.UdpSocket.recv_from)
