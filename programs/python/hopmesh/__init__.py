"""Makes a program a member of a Hopmesh network, with no daemon and no privileges.

async with await hopmesh.join(invite, state_dir="state") as node:
    reader, writer = await node.connect("db:5432")
"""

from ._node import Node, create, join, start
from ._sockets import Listener, UdpSocket
from ._types import (
    Address,
    ClosedError,
    DeniedError,
    Error,
    Identity,
    Instance,
    InUseError,
    InvalidInputError,
    JoinError,
    NotFoundError,
    RevokedError,
    StartError,
    UnavailableError,
)

__all__ = [
    "Address",
    "ClosedError",
    "DeniedError",
    "Error",
    "Identity",
    "InUseError",
    "Instance",
    "InvalidInputError",
    "JoinError",
    "Listener",
    "Node",
    "NotFoundError",
    "RevokedError",
    "StartError",
    "UdpSocket",
    "UnavailableError",
    "create",
    "join",
    "start",
]
