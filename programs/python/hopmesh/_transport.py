"""The asyncio transport of a connection through the mesh. It needs no file descriptor, so it works with every event loop."""

import asyncio
import ssl
from typing import Any

from . import _native
from ._operation import run

# Bytes per write, and the default size of the buffer above which `drain` waits, as in asyncio's own transports.
_CHUNK = 64 * 1024

# Seconds for which a closing node waits while no data is accepted, as in the native module.
_PATIENCE = 20

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Flushes(dict["asyncio.Task[None]", "_Transport"]):
    """The transports of a node that have buffered data, by the task that writes it."""

    # Bytes that outgoing connections have lost after `close`, when their program may no longer look.
    lost = 0


class _ClientWriter(asyncio.StreamWriter):
    """Without a `server_hostname`, asyncio's own `start_tls` accepts a certificate for any name."""

    host: str

    async def start_tls(self, sslcontext: ssl.SSLContext, *, server_hostname: str | None = None, **options: Any) -> None:
        name = self.host if server_hostname is None else server_hostname
        await super().start_tls(sslcontext, server_hostname=name, **options)


def open_streams(stream: _native.Stream, flushes: Flushes, *, host: str | None) -> Streams:
    """Wraps a connection. `host` is the name or address that was dialled, and `None` for an accepted connection."""
    reader = asyncio.StreamReader()
    is_server = host is None
    if host is None:
        # `start_tls` takes the server's side only if the protocol has made the writer for a callback.
        writers: list[asyncio.StreamWriter] = []
        _Transport(stream, asyncio.StreamReaderProtocol(reader, lambda _, writer: writers.append(writer)), flushes, is_server)
        return reader, writers.pop()
    protocol = asyncio.StreamReaderProtocol(reader)
    writer = _ClientWriter(_Transport(stream, protocol, flushes, is_server), protocol, reader, asyncio.get_running_loop())
    writer.host = host
    return reader, writer


async def flush(flushes: Flushes) -> None:
    """Waits until the buffers are empty. If no data is accepted, or the task is cancelled, it aborts their connections."""
    # Streams that were just closed end in the next round of the loop.
    await asyncio.sleep(0)
    waiting = dict(flushes)
    lost_before = flushes.lost

    def written() -> int:
        return sum(transport.written for transport in waiting.values())

    try:
        while pending := [task for task in waiting if not task.done()]:
            before = written()
            done, _ = await asyncio.wait(pending, timeout=_PATIENCE)
            if not done and written() == before:
                lost = sum(transport.get_write_buffer_size() for transport in waiting.values())
                raise TimeoutError(f"{lost} written bytes are lost: their receiver has stopped reading, or is gone")
        if lost := lost_before + sum(transport.lost for transport in waiting.values()):
            raise ConnectionResetError(f"{lost} written bytes are lost: their connection has failed")
    finally:
        flushes.lost = 0
        for task, transport in waiting.items():
            if not task.done():
                transport.abort()


class _Transport(asyncio.Transport):
    # asyncio's TLS needs this, and `_force_close`.
    _start_tls_compatible = True

    def __init__(self, stream: _native.Stream, protocol: asyncio.BaseProtocol, flushes: Flushes, is_server: bool) -> None:
        super().__init__({"peername": stream.peer_address(), "sockname": stream.local_address()})
        self._loop = asyncio.get_running_loop()
        # Deleted when the connection has ended, which closes it.
        self._stream = stream
        self._protocol: Any = protocol
        self._flushes = flushes
        self._is_server = is_server
        self._flush: asyncio.Task[None] | None = None
        self._buffer = bytearray()
        # Bytes that have left the buffer, and that it held when the connection failed.
        self.written = 0
        self.lost = 0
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
        protocol: asyncio.BaseProtocol = self._protocol
        return protocol

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def is_reading(self) -> bool:
        return self._may_read.is_set() and not self._is_closing

    def pause_reading(self) -> None:
        self._may_read.clear()

    def resume_reading(self) -> None:
        self._may_read.set()

    async def _read(self) -> None:
        try:
            while data := await run(self._stream.read()):
                while data:
                    await self._until_reading()
                    data = data[self._pass_on(data) :]
                    # A fast peer must not keep other tasks from running.
                    await asyncio.sleep(0)
            await self._until_reading()
            if not self._protocol.eof_received():
                self.close()
        except Exception as error:
            self._force_close(error)

    async def _until_reading(self) -> None:
        while not self._may_read.is_set():
            await self._may_read.wait()

    def _pass_on(self, data: bytes) -> int:
        """Returns the number of bytes that the protocol has taken."""
        if not isinstance(self._protocol, asyncio.BufferedProtocol):
            self._protocol.data_received(data)
            return len(data)
        with memoryview(self._protocol.get_buffer(len(data))) as buffer:
            length = min(len(buffer), len(data))
            buffer[:length] = data[:length]
        self._protocol.buffer_updated(length)
        return length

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
            self._flushes[self._flush] = self
            self._flush.add_done_callback(self._flushes.pop)

    async def _write_buffer(self) -> None:
        try:
            while self._buffer:
                written = await run(self._stream.write(bytes(self._buffer[:_CHUNK])))
                del self._buffer[:written]
                self.written += written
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
        self._force_close(None)

    def _force_close(self, error: Exception | None) -> None:
        if not self._has_ended:
            self._stream.reset()
            self._end(error)

    def _end(self, error: Exception | None) -> None:
        if self._has_ended:
            return
        self.lost = len(self._buffer) if error else 0
        if self._is_closing and not self._is_server:
            self._flushes.lost += self.lost
        self._has_ended = self._is_closing = True
        self._reading.cancel()
        if self._flush:
            self._flush.cancel()
        self._buffer.clear()
        del self._stream
        self._loop.call_soon(self._protocol.connection_lost, error)
