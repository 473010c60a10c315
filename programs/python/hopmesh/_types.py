"""Values and exceptions."""

from dataclasses import dataclass

Address = tuple[str, int]
"""A mesh address and a port."""


@dataclass(frozen=True)
class Identity:
    """A machine of the network. Every node drops packets with a forged source address, so the address proves it."""

    name: str
    """Its name. That of a guest is `GUEST.HOST`. Another machine can get a name later."""
    id: str
    """Its public key. That of a guest is `KEY.HOST_ID`, because its host can claim any key for it."""
    tags: list[str]
    """The tags that an admin has given it."""
    is_guest: bool
    """Whether it is a stock WireGuard client behind a member."""
    is_public: bool
    """Whether it has joined an open network with the link, as any stranger can."""
    user: str | None
    """The user to whom it belongs. A machine has either tags or a user. Any account on the machine can act as that user."""
    groups: list[str]
    """The groups of that user."""

    def __hash__(self) -> int:
        return hash(self.id)


@dataclass(frozen=True)
class Instance:
    """One node's offer of a service."""

    node: str
    """The name of the node."""
    id: str
    """The public key of the node."""
    address: Address
    """Where it listens, for `Node.connect` or `UdpSocket.sendto`."""
    version: str | None
    labels: dict[str, str]
    is_local: bool
    """Whether this node publishes it."""

    def __hash__(self) -> int:
        return hash((self.id, self.version))


class Error(Exception):
    """The base of this package's exceptions. Connections fail with the usual subclasses of `OSError` instead."""


class InvalidInputError(Error, ValueError):
    """A name, an address, an invite or the settings are malformed."""


class StartError(Error):
    """The node cannot start, for example because its state directory is damaged or belongs to another network."""


class JoinError(Error):
    """The invite has expired or was refused. Trying it again does not help."""


class UnavailableError(Error):
    """No member has answered the invite, or none can admit this node now. A later try may succeed."""


class RevokedError(Error):
    """An admin has removed this node, so it has stopped. Delete its state directory, and join with a new invite."""


class NotFoundError(Error, LookupError):
    """No machine or service has this name, or the state directory holds no membership."""


class InUseError(Error):
    """A name, a port or the state directory is in use."""


class DeniedError(Error):
    """The role of this node, or the state of the network, does not permit the call."""


class ClosedError(Error):
    """The node, the listener or the socket is closed."""
