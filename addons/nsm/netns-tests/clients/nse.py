"""A stand-in for cmd-nse-icmp-responder 1.18 with one service: the same variables, and the same calls in the same order."""

import asyncio
import ipaddress
import json
import os
import ssl
import tempfile
import time
import uuid

import grpclib.server
import sdk
from grpclib.const import Handler, Status

SERVICE = os.environ.get("NSM_SERVICE_NAMES", "icmp-responder")
PAYLOAD = os.environ.get("NSM_PAYLOAD", "ETHERNET")
PREFIX = ipaddress.ip_network(os.environ.get("NSM_CIDR_PREFIX", "169.254.0.0/16"))
LABELS = dict(pair.split(":") for pair in os.environ.get("NSM_LABELS", "").split(",") if pair)
REGISTER_RETRY = 0.2


class Endpoint:
    def __init__(self, identity):
        self.identity = identity
        # Both by the ID of our own segment.
        self.pairs, self.timers = {}, {}

    def __mapping__(self):
        methods = {
            "networkservice.NetworkService/Request": self.request,
            "networkservice.NetworkService/Close": self.close,
            "connection.MonitorConnection/MonitorConnections": self.monitor,
        }
        return {f"/{name}": Handler(method, *sdk.signature(name)) for name, method in methods.items()}

    async def request(self, stream):
        request, manager = await stream.recv_message(), sdk.Neighbour(stream.peer._transport)
        connection = request.connection
        own = self.enter(connection, manager, stream.metadata)
        self.allocate(own.id, connection.context.ip_context)
        if own.id in self.timers:
            self.timers[own.id].cancel()
        self.timers[own.id] = asyncio.get_running_loop().call_later(sdk.remaining(connection), self.release, own.id)
        if not connection.HasField("mechanism"):
            connection.mechanism.CopyFrom(next(one for one in request.mechanism_preferences if one.type == "KERNEL"))
        parameters = connection.mechanism.parameters
        parameters["name"] = parameters["name"] or f"{SERVICE[:10]}-{own.id[:4]}"
        parameters["inodeURL"] = manager.send_file("/proc/thread-self/ns/net")
        await stream.send_message(connection)

    async def close(self, stream):
        connection, manager = await stream.recv_message(), sdk.Neighbour(stream.peer._transport)
        self.release(self.enter(connection, manager, stream.metadata).id)
        await stream.send_message(sdk.message("google.protobuf.Empty")())

    async def monitor(self, stream):
        await stream.recv_message()
        sdk.Neighbour(stream.peer._transport).token_in(stream.metadata)
        await stream.send_message(sdk.message("connection.ConnectionEvent")())
        await asyncio.Future()

    def enter(self, connection, manager, headers):
        index, segments = connection.path.index, connection.path.path_segments
        assert segments[index].id == connection.id and connection.network_service == SERVICE, connection
        # Other endpoints have the SDK's element recvfd, which would wait for this descriptor.
        assert "inodeURL" not in connection.mechanism.parameters, connection
        segments[index].token, segments[index].expires.seconds = manager.token_in(headers)
        own = segments[index + 1] if len(segments) > index + 1 else segments.add()
        if own.name != sdk.NAME:
            own.name, own.id = sdk.NAME, str(uuid.uuid4())
        own.token, own.expires.seconds = self.identity.token(manager)
        manager.judge(sdk.tokens(connection)[: index + 2], index)
        return own

    def allocate(self, key, context):
        if key not in self.pairs:
            taken = [*self.pairs.values(), *map(ipaddress.ip_network, context.excluded_prefixes)]
            pair = next((pair for pair in PREFIX.subnets(new_prefix=31) if not any(map(pair.overlaps, taken))), None)
            if not pair:
                raise sdk.GRPCError(Status.UNKNOWN, "IPPool is empty")
            self.pairs[key] = pair
            sdk.log("allocated", pair)
        own, client = (f"{address}/32" for address in self.pairs[key])
        # Like the original, this keeps the addresses and routes that the request already has.
        sides = [(own, context.dst_ip_addrs, context.src_routes), (client, context.src_ip_addrs, context.dst_routes)]
        for address, addresses, routes in sides:
            if address not in addresses:
                addresses.append(address)
            if all(route.prefix != address for route in routes):
                routes.add(prefix=address)

    def release(self, key):
        if key in self.pairs:
            self.timers.pop(key).cancel()
            sdk.log("released", self.pairs.pop(key))


async def call_registry(channel, method, entry, socket_file):
    if socket_file:
        entry.url = channel.server.send_file(socket_file)
    channel.headers["path"] = json.dumps({"Index": 0, "PathSegments": None})
    reply = await channel.call(f"{entry.DESCRIPTOR.full_name}Registry/{method}", entry)
    path = json.loads(channel.reply_headers["path"])
    channel.server.judge([segment["token"] for segment in path["PathSegments"]], path["Index"] + 1)
    return reply


async def keep_registered(identity, entry, registered, socket_file=None):
    while True:
        try:
            async with sdk.Channel(identity) as channel:
                reply = await call_registry(channel, "Register", entry, socket_file)
                assert reply.name == entry.name and reply.path_ids == [identity.id, channel.server.id], reply
                sdk.log("registered", entry.name)
                registered.set()
                if socket_file:
                    assert reply.url == entry.url and reply.HasField("expiration_time"), reply
                    refresh = asyncio.sleep((reply.expiration_time.seconds - time.time()) * 2 / 3)
                    await sdk.first(watch(channel, entry, "network_service_endpoint"), refresh)
                else:
                    await watch(channel, entry, "network_service")
        except sdk.FAILURES as error:
            sdk.log("the registration failed:", repr(error))
            await asyncio.sleep(REGISTER_RETRY)


async def watch(channel, entry, field):
    query = {field: {"name": entry.name}, "watch": True}
    async with channel.stream(f"{entry.DESCRIPTOR.full_name}Registry/Find", **query) as changes:
        async for _ in changes:
            pass
        raise EOFError("Find has ended")


async def main(socket_file):
    identity, listener, has_service = await sdk.Identity.fetch(), sdk.Socket(), asyncio.Event()
    sdk.log("started")
    listener.bind(socket_file)
    os.chmod(socket_file, 0o777)
    await grpclib.server.Server([Endpoint(identity)]).start(sock=listener, ssl=identity.tls(ssl.PROTOCOL_TLS_SERVER))
    service = sdk.message("registry.NetworkService")(name=SERVICE, payload=PAYLOAD)
    endpoint = sdk.message("registry.NetworkServiceEndpoint")(name=sdk.NAME, network_service_names=[SERVICE])
    endpoint.network_service_labels[SERVICE].labels.update(LABELS)

    async def register_endpoint():
        await has_service.wait()
        await keep_registered(identity, endpoint, asyncio.Event(), socket_file)

    await sdk.first(keep_registered(identity, service, has_service), register_endpoint(), sdk.terminated())
    async with sdk.Channel(identity) as channel:
        await call_registry(channel, "Unregister", endpoint, socket_file)


with tempfile.TemporaryDirectory() as folder:
    asyncio.run(main(f"{folder}/listen.on"))
