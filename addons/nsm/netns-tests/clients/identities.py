"""Checks the Workload API, and attacks a manager with wrong identities while the client `nsc` has a wire.

FOREIGN_SOCKET is the Workload API of another machine.
"""

import asyncio
import contextlib
import os
import time

import jwt
import sdk
from grpclib.const import Status

NOBODY = 65534
DENIED = Status.PERMISSION_DENIED, "no sufficient privileges"
REQUEST = "networkservice.NetworkService/Request"
MONITOR = "connection.MonitorConnection/MonitorConnections"
HEALTH = "grpc.health.v1.Health/Check"


async def refused(call, status, text=""):
    try:
        raise AssertionError(f"accepted: {await call}")
    except sdk.GRPCError as error:
        assert error.status == status and text in error.message, error


@contextlib.contextmanager
def as_nobody():
    os.seteuid(NOBODY)
    yield
    os.seteuid(0)


async def workload_api(own, other):
    assert (own.id, other.id) == ("spiffe://home/node/a/uid/0", f"spiffe://home/node/a/uid/{NOBODY}"), own.id
    async with sdk.Channel(variable="SPIFFE_ENDPOINT_SOCKET") as channel:

        def call(method, **fields):
            return channel.call(f"SpiffeWorkloadAPI/{method}", **fields)

        assert (await call("FetchX509Bundles")).bundles["spiffe://home"] == own.bundle
        keys = jwt.PyJWKSet.from_json((await call("FetchJWTBundles")).bundles["spiffe://home"])
        token = (await call("FetchJWTSVID", audience=["db"])).svids[0].svid
        claims = jwt.decode(token, keys[jwt.get_unverified_header(token)["kid"]].key, ["ES256"], audience="db")
        assert claims["sub"] == own.id == (await call("ValidateJWTSVID", audience="db", svid=token)).spiffe_id
        await refused(call("ValidateJWTSVID", audience="web", svid=token), Status.INVALID_ARGUMENT)
        forged = jwt.encode(claims, own.key, "ES256")
        await refused(call("ValidateJWTSVID", audience="db", svid=forged), Status.INVALID_ARGUMENT)
        await refused(call("FetchJWTSVID", audience=["db"], spiffe_id=other.id), *DENIED)
        channel.headers = {}
        await refused(call("FetchX509SVID"), Status.INVALID_ARGUMENT)


async def wrong_tokens(own, other):
    async with sdk.Channel(own) as channel:
        manager = channel.server
    good, answer = own.token(manager)[0], other.token(own, sub=manager.id)[0]
    broken = [
        "garbage",
        own.token(manager, exp=int(time.time()) - 1)[0],
        own.token(other)[0],
        own.token(manager, aud=manager.id)[0],
        other.token(manager, sub=own.id)[0],
        jwt.encode(jwt.decode(good, options={"verify_signature": False}), None, "none"),
    ]
    assert not sdk.faults([good, answer], 0, own.certificate)
    for token in broken:
        assert sdk.faults([token, answer], 0, own.certificate), token

    async def attempt(token):
        async with sdk.Channel(own) as channel:
            channel.headers["nsm-client-token"] = token
            await refused(channel.call(REQUEST, connection={"network_service": "icmp-responder"}), *DENIED)
            await refused(channel.call("registry.NetworkServiceRegistry/Register", name="forged"), *DENIED)

    # NSM's rules accept a token in another user's name. The manager does not.
    await asyncio.gather(*map(attempt, [*broken, own.token(manager, sub=other.id)[0]]))


async def wrong_certificates(own, other):
    async with sdk.Channel(own) as channel:
        assert (await channel.call(HEALTH, service="networkservice.NetworkService")).status == 1
        await refused(channel.call(HEALTH, service="unknown"), Status.NOT_FOUND)
    async with sdk.Channel(other) as channel:
        await refused(channel.call(HEALTH), *DENIED)
    foreign = await sdk.Identity.fetch("FOREIGN_SOCKET")
    foreign.bundle = own.bundle
    with contextlib.suppress(OSError, sdk.StreamTerminatedError):
        async with sdk.Channel(foreign) as channel:
            raise AssertionError(f"accepted: {await channel.call(HEALTH)}")


async def wires_of_other_users(own, other):
    async with sdk.Channel(own) as channel:
        (wire,) = (await channel.call(MONITOR)).connections.values()
        key, wire.id, wire.path.index = wire.id, "nsc-0", 0
        with as_nobody():
            async with sdk.Channel(other) as intruder:
                assert not (await intruder.call(MONITOR)).connections
                with contextlib.suppress(sdk.GRPCError):
                    await intruder.call("networkservice.NetworkService/Close", wire)
        assert list((await channel.call(MONITOR)).connections) == [key]


async def main():
    # The lab's sockets are in a private directory, unlike those of the package.
    for variable in ["SPIFFE_ENDPOINT_SOCKET", "NSM_CONNECT_TO"]:
        os.environ[variable] = f"/proc/self/fd/{os.open(os.environ[variable].removeprefix('unix://'), os.O_PATH)}"
    own = await sdk.Identity.fetch()
    with as_nobody():
        other = await sdk.Identity.fetch()
    for check in [workload_api, wrong_tokens, wrong_certificates, wires_of_other_users]:
        await check(own, other)


asyncio.run(main())
