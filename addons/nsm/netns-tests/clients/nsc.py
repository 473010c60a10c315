"""A stand-in for cmd-nsc 1.18 with one service: the same variables, and the same calls in the same order."""

import asyncio
import contextlib
import ipaddress
import os
import socket
import urllib.parse

import sdk
from connection_pb2 import DELETE, DOWN, INITIAL_STATE_TRANSFER, REFRESH_REQUESTED, RESELECT_REQUESTED, UP, Connection

ID = f"{sdk.NAME}-0"
URL = urllib.parse.urlparse(os.environ["NSM_NETWORK_SERVICES"])
LIVENESS_TIMEOUT = int(os.environ.get("NSM_LIVENESS_CHECK_TIMEOUT", "1s").removesuffix("s"))
LIVENESS_INTERVAL = 0.2
ECHOES = 4
ECHO_REQUEST = b"\x08" + bytes(7)
MONITOR = "connection.MonitorConnection/MonitorConnections"


class Client:
    def __init__(self, identity):
        self.identity = identity
        labels, path = dict(urllib.parse.parse_qsl(URL.query)), {"path_segments": [{"name": sdk.NAME, "id": ID}]}
        self.connection = Connection(id=ID, network_service=URL.netloc, labels=labels, path=path)

    async def run(self):
        await self.resume()
        reason = "connected"
        while True:
            if reason == "healed" and not await self.is_alive():
                reason = "reselected"
            if reason == "reselected" and self.connection.state != RESELECT_REQUESTED:
                await self.close()
                self.connection.ClearField("mechanism")
                self.connection.network_service_endpoint_name, self.connection.state = "", RESELECT_REQUESTED
            try:
                async with sdk.Channel(self.identity) as channel:
                    await self.request(channel)
                    sdk.log(f"successfully {reason} to {URL.netloc} at", self.connection.network_service_endpoint_name)
                    refresh = asyncio.sleep(sdk.remaining(self.connection) / 5, "refreshed")
                    reason = await sdk.first(refresh, self.monitor(channel), self.monitor(channel), self.ping())
            except sdk.FAILURES as error:
                sdk.log("the request failed:", repr(error))
                reason = "healed" if reason == "refreshed" else reason

    async def resume(self):
        async with sdk.Channel(self.identity) as channel:
            event = await channel.call(MONITOR, path_segments=[{"id": ID}])
        assert event.type == INITIAL_STATE_TRANSFER
        for known in event.connections.values():
            if known.path.index == 1 and known.path.path_segments[0].id == ID and known.mechanism.type == "KERNEL":
                known.id, known.path.index, self.connection = ID, 0, known

    async def request(self, channel):
        parameters = {"name": URL.path[1:], "inodeURL": channel.server.send_file("/proc/thread-self/ns/net")}
        preferences = [{"cls": "LOCAL", "type": "KERNEL", "parameters": parameters}]
        self.send_namespace(channel)
        method = "networkservice.NetworkService/Request"
        reply = await channel.call(method, connection=self.connection, mechanism_preferences=preferences)
        channel.server.judge(sdk.tokens(reply), 1)
        assert (reply.id, reply.path.index, reply.state) == (ID, 0, UP) and sdk.remaining(reply) > 0, reply
        assert (reply.mechanism.cls, reply.mechanism.type) == ("LOCAL", "KERNEL"), reply
        assert parameters.items() <= dict(reply.mechanism.parameters).items(), reply
        assert reply.context.HasField("dns_context") and reply.network_service_endpoint_name and reply.payload, reply
        addresses = [*reply.context.ip_context.src_ip_addrs, *reply.context.ip_context.dst_ip_addrs]
        assert all("/" in address for address in addresses), reply
        self.connection = reply

    def send_namespace(self, channel):
        """Each mechanism has a descriptor of its own, so a refresh sends the namespace twice."""
        if self.connection.HasField("mechanism"):
            channel.server.send_file("/proc/thread-self/ns/net")

    async def monitor(self, channel):
        with contextlib.suppress(*sdk.FAILURES):
            async with channel.stream(MONITOR, path_segments=[{"id": ID, "name": sdk.NAME}]) as events:
                async for event in events:
                    for known in event.connections.values():
                        if event.type == DELETE or known.state == DOWN:
                            return "healed"
                        if known.state == REFRESH_REQUESTED:
                            return "refreshed"
        return "healed"

    async def ping(self):
        while await self.is_alive():
            await asyncio.sleep(LIVENESS_INTERVAL)
        return "reselected"

    async def is_alive(self):
        context = self.connection.context.ip_context
        own, other = (str(ipaddress.ip_interface(one).ip) for (one,) in [context.src_ip_addrs, context.dst_ip_addrs])
        # This kind of socket needs the sysctl ping_group_range, even for root.
        with socket.socket(type=socket.SOCK_DGRAM, proto=socket.IPPROTO_ICMP) as icmp, contextlib.suppress(OSError):
            icmp.setblocking(False)
            icmp.bind((own, 0))
            for _ in range(ECHOES):
                icmp.sendto(ECHO_REQUEST, (other, 0))
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(LIVENESS_TIMEOUT / ECHOES):
                        return bool(await asyncio.get_running_loop().sock_recv(icmp, len(ECHO_REQUEST)))
        return False

    async def close(self):
        if sdk.remaining(self.connection) > 0:
            with contextlib.suppress(*sdk.FAILURES):
                async with sdk.Channel(self.identity) as channel:
                    self.send_namespace(channel)
                    await channel.call("networkservice.NetworkService/Close", self.connection)
                sdk.log("closed")


async def main():
    client = Client(await sdk.Identity.fetch())
    sdk.log("started")
    await sdk.first(client.run(), sdk.terminated())
    await client.close()


asyncio.run(main())
