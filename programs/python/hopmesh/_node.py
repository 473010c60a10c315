"""Starting a node, and its calls."""

import asyncio
import atexit
import os
import warnings
import weakref
from collections.abc import AsyncIterator, Mapping, Sequence

from . import _native
from ._operation import run
from ._sockets import Listener, UdpSocket
from ._transport import Flushes, Streams, flush, open_streams
from ._types import Address, ClosedError, Identity, Instance

# The nodes to stop at exit, each with the process that runs it. A forked child does not have their threads.
_nodes: weakref.WeakKeyDictionary[Node, int] = weakref.WeakKeyDictionary()


async def join(
    invite: str, *, state_dir: str | os.PathLike[str] | None = None, name: str | None = None, settings: str = ""
) -> Node:
    """Joins a network with an invite, or with the link of an open network. A member of that network just starts.

    `state_dir` keeps the keys, so that the node is the same member at each start. Without it, nothing is written to a disk,
    and the node leaves its network when it stops. `name` is that of a new member; the default is derived from the host name.
    `settings` is the text of a configuration file.

    Raises `JoinError` if the invite is refused, `InUseError` if the name is taken, `RevokedError` if the member in `state_dir`
    was revoked, and `UnavailableError` if no member answers, which can take two minutes.
    """
    return Node(await run(_native.Builder(state_dir, name, settings).join(invite)))


async def create(
    network: str,
    *,
    open: bool = False,
    state_dir: str | os.PathLike[str] | None = None,
    temporary: bool = False,
    name: str | None = None,
    settings: str = "",
) -> Node:
    """Creates a network, and becomes its admin. A member of that network just starts.

    `state_dir` keeps the network's root key. Without it, the call raises `InvalidInputError`, unless the network is `temporary`:
    the key is then lost when the node stops.

    Anyone can join an `open` network with its `Node.link`. See `join` for the other arguments.
    """
    return Node(await run(_native.Builder(state_dir, name, settings).create(network, open, temporary)))


async def start(state_dir: str | os.PathLike[str], *, settings: str = "") -> Node:
    """Starts the member whose keys are in `state_dir`. Raises `NotFoundError` if there is none."""
    return Node(await run(_native.Builder(state_dir, None, settings).start()))


class Node:
    """A running member of a network, from `join`, `create` or `start`.

    Stop it with `close` or `async with`. It also stops when nothing refers to it, which can block the event loop for seconds,
    and when the interpreter exits; both can lose written data. If an admin revokes it, it stops, and calls raise `RevokedError`.
    """

    def __init__(self, native: _native.Node) -> None:
        self._native = native
        self._flushes = Flushes()
        _nodes[self] = os.getpid()

    @property
    def addresses(self) -> list[str]:
        """The mesh addresses of this node, IPv4 first. They exist only in the mesh, not on the machine."""
        return self._native.addresses()

    async def connect(self, address: str | Address) -> Streams:
        """Opens a TCP connection through the mesh, like `asyncio.open_connection`. See `resolve` for the address.

        The writer's `start_tls` checks the certificate for the host in `address`, unless it gets a `server_hostname`.
        """
        text = _text(address)
        host = text.rsplit(":", 1)[0].strip("[]").removesuffix(".")
        return open_streams(await run(self._native.connect(text)), self._flushes, host=host)

    async def resolve(self, address: str | Address) -> list[Address]:
        """The addresses of `"db:5432"`, `("db", 5432)`, or a service's name alone. The preferred one comes first.

        Raises `NotFoundError` if the name does not appear within five seconds, or is outside the mesh.
        """
        return await run(self._native.resolve(_text(address)))

    async def publish(
        self,
        name: str,
        port: int,
        *,
        shared: bool = False,
        version: str | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> Listener:
        """Listens on a TCP port, and publishes it under a name until the listener is closed. Port 0 selects a free one.

        Every member may publish further instances of a `shared` service. Raises `InUseError` if the name or the port is taken.
        """
        service = {"name": name, "shared": shared, "version": version, "labels": dict(labels or {})}
        return Listener(await run(self._native.publish(service, port)), self._flushes)

    async def publish_udp(
        self,
        name: str,
        port: int,
        *,
        shared: bool = False,
        version: str | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> UdpSocket:
        """Like `publish`, for UDP."""
        service = {"name": name, "shared": shared, "version": version, "labels": dict(labels or {})}
        return UdpSocket(await run(self._native.publish_udp(service, port)))

    async def bind_udp(self, port: int = 0) -> UdpSocket:
        """Opens a UDP port without publishing it, as a client does."""
        return UdpSocket(await run(self._native.bind_udp(port)))

    async def watch(self, service: str) -> AsyncIterator[list[Instance]]:
        """Yields all healthy instances of a service: at once, and then after each change until the node is closed."""
        watch = await run(self._native.watch(service))
        while True:
            try:
                instances = await run(watch.next())
            except ClosedError:
                return
            yield [Instance(*fields) for fields in instances]

    async def identity(self) -> Identity:
        """The identity under which others see this node."""
        return Identity(*await run(self._native.identity()))

    async def whois(self, ip: str) -> Identity:
        """The machine with this mesh address. Raises `NotFoundError` if there is none."""
        return Identity(*await run(self._native.whois(ip)))

    async def invite(
        self,
        *,
        expires_in: float = 3600,
        uses: int | None = 1,
        ephemeral: bool = False,
        admin: bool = False,
        name: str | None = None,
        tags: Sequence[str] = (),
        services: Sequence[str] = (),
    ) -> str:
        """Creates an invite, which is a secret. Raises `DeniedError` unless this node is an admin.

        It admits `uses` machines, or any number with `None`, within `expires_in` seconds. `ephemeral` ones are members only
        while they run. The machines get the `tags`, and the names of the `services` are reserved for them.
        """
        terms = {
            "expires_in": expires_in,
            "uses": uses,
            "ephemeral": ephemeral,
            "admin": admin,
            "name": name,
            "tags": tags,
            "services": services,
        }
        return await run(self._native.invite(terms))

    async def link(self) -> str:
        """The link of an open network: an invite that anyone may use. Raises `DeniedError` in a private network."""
        return await run(self._native.link())

    async def revoke(self, member: str) -> None:
        """Removes the member with this name, id or mesh address for good. Raises `DeniedError` unless this node is an admin."""
        await run(self._native.revoke(member))

    async def close(self) -> None:
        """Waits for the data that was written to the streams, and stops the node. Its listeners, streams and sockets then fail.

        Raises `TimeoutError` if the peers have accepted none of that data for 20 seconds, and `ConnectionResetError` if a
        connection fails before it has sent all of it. The node stops nevertheless, and at once if this call is cancelled.
        """
        shutdown = self._native.shutdown()
        try:
            await flush(self._flushes)
        except asyncio.CancelledError:
            # Cancelling an operation that has begun stops the node without waiting.
            shutdown.poll()
            shutdown.close()
            raise
        except OSError:
            await run(shutdown)
            raise
        await run(shutdown)

    async def leave(self) -> None:
        """Like `close`, and also gives up the membership and erases the keys.

        Raises `DeniedError` for the founder of a network with other members. After that, or if written data is lost, the node
        still runs, but the connections that have lost data are reset.
        """
        await flush(self._flushes)
        await run(self._native.leave())

    async def wait_closed(self) -> None:
        """Waits until the node has stopped. Raises `RevokedError` or `OSError` unless the program has stopped it."""
        await run(self._native.stopped())

    async def __aenter__(self) -> Node:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def _text(address: str | Address) -> str:
    if isinstance(address, str):
        return address
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


@atexit.register
def _stop_nodes() -> None:
    for node, process in list(_nodes.items()):
        if process == os.getpid():
            try:
                node._native.shutdown_blocking()
            except OSError as error:
                warnings.warn(str(error), RuntimeWarning)
