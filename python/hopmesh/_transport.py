"""The asyncio transport of a connection through the mesh. It needs no file descriptor, so it works with every event loop."""

from __future__ import annotations

import asyncio
from typing import Any

from . import _native
from ._operation import run

# Bytes per write, and the default size of the buffer above which `drain` waits, as in asyncio's own transports.
_CHUNK = 64 * 1024

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def open_streams(stream: _native.Stream, flushes: set[asyncio.Task[None]]) -> Streams:
    """Wraps a connection. `flushes` contains a task while the connection has unwritten data."""
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(reader)
    return reader, asyncio.StreamWriter(_Transport(stream, protocol, flushes), protocol, reader, loop)


class _Transport(asyncio.Transport):
    def __init__(self, stream: _native.Stream, protocol: asyncio.Protocol, flushes: set[asyncio.Task[None]]) -> None:
        super().__init__({"peername": stream.peer_address(), "sockname": stream.local_address()})
        self._loop = asyncio.get_running_loop()
        # Deleted when the connection has ended, which closes it.
        self._stream = stream
        self._protocol = protocol
        self._flushes = flushes
        self._flush: asyncio.Task[None] | None = None
        self._buffer = bytearray()
        self._limits = (_CHUNK // 4, _CHUNK)
        self._is_writing_paused = False
        self._is_at_eof = False
        self._is_closing = False
        self._has_ended = False
        self._may_read = asyncio.Event()
        self._may_read.set()
        protocol.connection_made(self)
        self._reading = self._loop.create_task(self._read())

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._protocol

    def is_reading(self) -> bool:
        return self._may_read.is_set() and not self._is_closing

    def pause_reading(self) -> None:
        self._may_read.clear()

    def resume_reading(self) -> None:
        self._may_read.set()

    async def _read(self) -> None:
        try:
            while data := await run(self._stream.read()):
                self._protocol.data_received(data)
                # A fast peer must not keep other tasks from running.
                await asyncio.sleep(0)
                await self._may_read.wait()
            self._protocol.eof_received()
        except OSError as error:
            self._end(error)

    def write(self, data: bytes | bytearray | memoryview[Any]) -> None:
        if self._is_at_eof:
            raise RuntimeError("cannot call write() after write_eof()")
        data = memoryview(data).tobytes()
        if self._is_closing or not data:
            return
        try:
            written = 0 if self._flush else self._stream.try_write(data)
        except OSError as error:
            self._end(error)
            return
        self._buffer += memoryview(data)[written:]
        if self._buffer:
            self._start_flush()
            self._control_flow()

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        if not self._is_closing:
            self._is_at_eof = True
            self._start_flush()

    def get_write_buffer_size(self) -> int:
        return len(self._buffer)

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._limits

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        if high is None:
            high = _CHUNK if low is None else 4 * low
        if low is None:
            low = high // 4
        if not 0 <= low <= high:
            raise ValueError(f"high ({high}) must be >= low ({low}) must be >= 0")
        self._limits = (low, high)
        self._control_flow()

    def _start_flush(self) -> None:
        if not self._flush:
            self._flush = self._loop.create_task(self._write_buffer())
            self._flushes.add(self._flush)
            self._flush.add_done_callback(self._flushes.discard)

    async def _write_buffer(self) -> None:
        try:
            while self._buffer:
                written = await run(self._stream.write(bytes(self._buffer[:_CHUNK])))
                del self._buffer[:written]
                self._control_flow()
            if self._is_at_eof:
                await run(self._stream.write_eof())
            if self._is_closing:
                self._end(None)
        except OSError as error:
            self._end(error)
        except asyncio.CancelledError:
            # The peer must not take a part of the data for all of it.
            self.abort()
            raise
        finally:
            self._flush = None

    def _control_flow(self) -> None:
        low, high = self._limits
        if self._is_writing_paused and len(self._buffer) <= low:
            self._is_writing_paused = False
            self._protocol.resume_writing()
        elif not self._is_writing_paused and len(self._buffer) > high:
            self._is_writing_paused = True
            self._protocol.pause_writing()

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        self._is_closing = True
        self._reading.cancel()
        if not self._flush:
            self._end(None)

    def abort(self) -> None:
        if not self._has_ended:
            self._stream.reset()
            self._end(None)

    def _end(self, error: OSError | None) -> None:
        if self._has_ended:
            return
        self._has_ended = self._is_closing = True
        self._reading.cancel()
        if self._flush:
            self._flush.cancel()
        self._buffer.clear()
        del self._stream
        self._loop.call_soon(self._protocol.connection_lost, error)
