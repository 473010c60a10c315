"""Awaits the futures of the native module; src/operation.rs explains how."""

import asyncio
import atexit
import contextlib
import functools
import os
import threading

from . import _native

# No operation has this number.
_STOP = 0
# The loop and the event of each running operation, by its number.
_running: dict[int, tuple[asyncio.AbstractEventLoop, asyncio.Event]] = {}
_threads: list[threading.Thread] = []
_has_exited = threading.Event()


async def run[T](operation: _native.Operation[T]) -> T:
    """Returns the result of an operation. Cancelling the task cancels the operation."""
    if _has_exited.is_set():
        raise RuntimeError("hopmesh has already stopped its nodes at exit: import it before you call `atexit.register`")
    if _start_thread() != os.getpid():
        raise RuntimeError("hopmesh has run in the parent of this forked process: use `spawn`, or start nodes only after the fork")
    woken = asyncio.Event()
    _running[operation.number] = (asyncio.get_running_loop(), woken)
    try:
        while (result := operation.poll()) is None:
            await woken.wait()
            woken.clear()
        return result[0]
    finally:
        del _running[operation.number]
        operation.close()


@functools.cache
def _start_thread() -> int:
    """Returns the process that has the thread."""
    thread = threading.Thread(target=_wake_tasks, name="hopmesh-waker", daemon=True)
    thread.start()
    _threads.append(thread)
    return os.getpid()


@atexit.register
def _stop_threads() -> None:
    """They must leave native code before the interpreter ends. In a forked child, their queue may be locked for ever."""
    _has_exited.set()
    if _threads and _start_thread() == os.getpid():
        _native.wake(_STOP)
        for thread in _threads:
            thread.join()


def _wake_tasks() -> None:
    while (number := _native.next_woken()) != _STOP:
        if running := _running.get(number):
            loop, woken = running
            # The loop may be closed.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(woken.set)
    # Threads that start at the same time can each create one of these.
    _native.wake(_STOP)
