"""Uses the parts of the NSM API that the stock programs leave out, as client and endpoints at once.

Arguments: a scenario, and the state directory and container of the client's and of the endpoints' machine.
"""

import asyncio
import contextlib
import os
import ssl
import subprocess
import sys
import time

import grpclib.server
import sdk
from connection_pb2 import DELETE, REFRESH_REQUESTED, UPDATE, Connection, ConnectionEvent
from grpclib.const import Handler, Status

NOBODY = 65534
REQUEST, CLOSE = "networkservice.NetworkService/Request", "networkservice.NetworkService/Close"
MONITOR = "connection.MonitorConnection/MonitorConnections"
SERVICES, ENDPOINTS = "registry.NetworkServiceRegistry", "registry.NetworkServiceEndpointRegistry"


class Side:
    async def connect(self, directory, container):
        self.directory, self.container, self.namespace = directory, container, f"/run/netns/{container}"
        os.environ.update(SPIFFE_ENDPOINT_SOCKET=f"{directory}/nsm.spiffe.sock", NSM_CONNECT_TO=f"{directory}/nsm.sock")
        self.identity = await sdk.Identity.fetch()
        self.channel = await sdk.Channel(self.identity).__aenter__()
        self.call, self.stream = self.channel.call, self.channel.stream
        return self

    def run(self, command):
        return subprocess.check_output(["nsenter", f"--net={self.namespace}", *command.split()], text=True)

    async def request(self, wire, service="db", **fields):
        """Requests a new wire by its name, or refreshes one."""
        if isinstance(wire, str):
            wire = Connection(id=wire, network_service=service, **fields)
        parameters = {"name": wire.id, "inodeURL": self.channel.server.send_file(self.namespace)}
        preferences = [{"type": "MEMIF"}, {"cls": "LOCAL", "type": "KERNEL", "parameters": parameters}]
        return await self.call(REQUEST, connection=wire, mechanism_preferences=preferences)

    async def await_endpoint(self, name):
        async with self.stream(f"{ENDPOINTS}/Find", network_service_endpoint={"name": name}, watch=True) as found:
            await found.recv_message()

    async def define(self, *rules):
        """Each rule is the labels of clients, those of endpoints, and whether it falls through."""
        matches = [{"source_selector": s, "routes": [{"destination_selector": d}], "fallthrough": f} for s, d, f in rules]
        return await self.call(f"{SERVICES}/Register", name="db", matches=matches)


class Endpoint:
    """Returns the context of the request, after `answer` has edited it."""

    async def start(self, side, name, labels=None, answer=None, **fields):
        self.side, self.answer, self.events, self.lifetime = side, answer, asyncio.Queue(), sdk.TOKEN_LIFETIME
        listener, path = sdk.Socket(), f"{side.directory}/{name}.endpoint"
        listener.bind(path)
        await grpclib.server.Server([self]).start(sock=listener, ssl=side.identity.tls(ssl.PROTOCOL_TLS_SERVER))
        fields = {"network_service_names": ["db"], "network_service_labels": {"db": {"labels": labels}}} | fields
        await side.call(f"{ENDPOINTS}/Register", name=name, url=side.channel.server.send_file(path), **fields)
        return self

    def __mapping__(self):
        return {f"/{name}": Handler(m, *sdk.signature(name)) for name, m in [(REQUEST, self.request), (MONITOR, self.monitor)]}

    async def request(self, stream):
        wire, manager = (await stream.recv_message()).connection, sdk.Neighbour(stream.peer._transport)
        if self.answer:
            await self.answer(wire.context)
        del wire.path.path_segments[1:]
        own = wire.path.path_segments.add()
        own.token, own.expires.seconds = self.side.identity.token(manager, exp=int(time.time()) + self.lifetime)
        wire.mechanism.type, wire.mechanism.parameters["inodeURL"] = "KERNEL", manager.send_file(self.side.namespace)
        self.latest = wire
        await stream.send_message(wire)

    async def monitor(self, stream):
        while True:
            await stream.send_message(await self.events.get())


@contextlib.contextmanager
def refused(words):
    try:
        yield
    except sdk.GRPCError as error:
        assert words in error.message, error
    else:
        raise AssertionError(f"not refused with {words!r}")


def has(text, *parts):
    assert all(part in text for part in parts), (parts, text)


async def registries(a, b):
    async with a.stream(f"{SERVICES}/Find", network_service={"name": "db"}, watch=True) as found:
        defined = await b.define(({}, {"app": "db"}, False))
        assert (await found.recv_message()).network_service.matches == defined.matches
        for side in [a, b]:
            await side.call(f"{SERVICES}/Register", name="db", payload="IP")
            assert (await side.call(f"{SERVICES}/Find", watch=True)).network_service.matches == defined.matches
        await a.call(f"{SERVICES}/Unregister", name="db")
        assert (await a.call(f"{SERVICES}/Find", watch=True)).network_service.matches, "the definition belongs to b"
        await b.call(f"{SERVICES}/Unregister", name="db")
        assert (await found.recv_message()).deleted

    query = {"network_service_labels": {"db": {"labels": {"app": "db"}}}}
    async with a.stream(f"{ENDPOINTS}/Find", network_service_endpoint=query, watch=True) as found:

        async def change():
            reply = await found.recv_message()
            return reply.network_service_endpoint.name, reply.network_service_endpoint.url, reply.deleted

        await Endpoint().start(b, "other")
        await Endpoint().start(a, "same", {"app": "db"})
        assert await change() == ("same", "hopmesh://a", False)
        await Endpoint().start(b, "same", {"app": "db"}, expiration_time={"seconds": int(time.time()) + 8})
        assert [await change(), await change()] == [("same", "hopmesh://b", False), ("same", "hopmesh://b", True)]
        await a.call(f"{ENDPOINTS}/Unregister", name="same")
        assert await change() == ("same", "hopmesh://a", True)


async def selection(a, b):
    async def full(_):
        raise sdk.GRPCError(Status.UNKNOWN, "IPPool is empty")

    async def supply(_):
        await Endpoint().start(a, "supplied", {"zone": "north"})
        raise sdk.GRPCError(Status.UNKNOWN, "choose again")

    async def chosen(wire, **fields):
        return (await a.request(wire, **fields)).network_service_endpoint_name

    await Endpoint().start(a, "east", {"zone": "east"})
    await Endpoint().start(b, "west", {"zone": "west"})
    await a.await_endpoint("west")
    names = [await chosen(f"turn{number}") for number in range(4)]
    assert names in (["east", "west"] * 2, ["west", "east"] * 2), names
    assert [await chosen("turn0") for _ in range(3)] == names[:1] * 3, "a refresh stays"
    assert {await chosen(f"named{n}", network_service_endpoint_name="west") for n in range(2)} == {"west"}
    assert await chosen("gone", network_service_endpoint_name="gone") in names
    await Endpoint().start(a, "full", answer=full)
    assert await chosen("retry", network_service_endpoint_name="full") in names

    await Endpoint().start(a, "supplier", {"app": "supplier"}, supply)
    await a.define(({}, {"zone": "{{ .zone }}"}, True), ({}, {"app": "supplier"}, False))
    assert await chosen("north", labels={"zone": "north"}) == "supplied"
    wire = await a.request("moves", labels={"zone": "west"}, network_service_endpoint_name="east")
    assert wire.network_service_endpoint_name == "west", "a name does not override the matches"
    async with a.stream(MONITOR, path_segments=[{"id": "moves"}]) as events:
        assert len((await events.recv_message()).connections) == 1
        await a.define(({}, {"zone": "east"}, False))
        assert (await events.recv_message()).type == DELETE
    wire.context.ip_context.src_routes.add(prefix="10.1.0.0/16")
    wire = await a.request(wire)
    assert wire.network_service_endpoint_name == "east" and not wire.context.ip_context.src_routes, wire

    await b.define(({}, {"app": "filter"}, False))
    with refused("--label app=filter"):
        await b.request("unfiltered")
    for zone in ["north", "east", "west"]:  # Each definition has a higher version.
        await a.define(({}, {"zone": zone}, False))
    with refused("has changed"):
        await a.request("skips")


async def context(a, b):
    ip = {
        "src_ip_addrs": ["10.9.0.2/32", "fd09::2/128"],
        "dst_ip_addrs": ["10.9.0.1/32", "fd09::1/128"],
        "src_routes": [{"prefix": "10.20.0.0/16"}, {"prefix": "192.168.7.0/25"}],
        "ip_neighbors": [{"ip": "10.9.0.7", "hardware_address": "02:00:00:00:00:07"}],
        "policies": [{"from": "10.9.0.2/32", "proto": "6", "dst_port": "80"}],
    }
    macs, dns = {"src_mac": "02:00:00:00:00:02", "dst_mac": "02:00:00:00:00:01"}, {"configs": [{"dns_server_ips": ["10.9.0.1"]}]}

    async def answer(context):
        assert context.extra_context["hopmesh/client"] == "a/uid/0"
        if not context.HasField("dns_context"):
            context.MergeFrom(type(context)(ip_context=ip, ethernet_context=macs, dns_context=dns, MTU=9000))

    await b.call(f"{SERVICES}/Register", name="db", payload="ETHERNET")
    endpoint = await Endpoint().start(b, "db", answer=answer)
    await a.await_endpoint("db")
    with refused("cannot support any of the requested mechanism"):
        await a.call(REQUEST, connection={"network_service": "db"}, mechanism_preferences=[{"type": "MEMIF"}])
    with refused("excluded prefix"):
        await a.request("db", context={"ip_context": {"excluded_prefixes": ["10.0.0.0/8"]}})
    hostile = {"src_ip_addrs": ["8.8.8.8/32"], "dst_routes": [{"prefix": "8.8.0.0/16"}], "excluded_prefixes": ["192.168.7.0/24"]}
    wire = await a.request("db", context={"ip_context": hostile, "extra_context": {"hopmesh/client": "b/uid/1"}})
    assert "8.8." not in b.run("ip route") and "192.168." not in a.run("ip route")
    assert 1280 <= wire.context.MTU < 1500 and wire.context.dns_context.configs, wire
    has(a.run("ip link"), f"mtu {wire.context.MTU} ", macs["src_mac"])
    has(b.run("ip link"), f"mtu {wire.context.MTU} ", macs["dst_mac"])
    has(a.run("ip route"), "10.20.0.0/16 via 10.9.0.1")
    has(a.run("ip neighbour"), "02:00:00:00:00:07 PERMANENT")
    has(a.run("ip route get 1.1.1.1 from 10.9.0.2 ipproto 6 dport 80"), "dev db")
    a.run(f"ping -c1 -w30 -Mdo -s{wire.context.MTU - 28} 10.9.0.1")
    a.run("ping -c1 -w30 fd09::1")

    async def add_route(context):
        context.ip_context.src_routes.add(prefix="10.32.0.0/16")

    async with a.stream(MONITOR, path_segments=[{"id": "db"}]) as events:

        async def next_event():
            return next(iter((await events.recv_message()).connections.values()))

        assert int((await next_event()).path.path_segments[1].metrics["rx_bytes"]) >= wire.context.MTU
        endpoint.answer, endpoint.lifetime, endpoint.latest.state = add_route, 12, REFRESH_REQUESTED
        endpoint.events.put_nowait(ConnectionEvent(type=UPDATE, connections={"any": endpoint.latest}))
        assert (await next_event()).state == REFRESH_REQUESTED
        assert (await a.request(wire)).path.path_segments[1].id == (await next_event()).id == wire.path.path_segments[1].id
        has(a.run("ip route"), "10.32.0.0/16")
        a.run("ping -c1 -w30 10.9.0.1")
        assert (await next_event()).state == REFRESH_REQUESTED, "the endpoint's token is shorter than ours"
    for _ in range(2):
        a.channel.server.send_file(a.namespace)
        await a.call(CLOSE, wire)
    assert "10.9.0.2" not in a.run("ip rule") + a.run("ip address")


async def users(a, office):
    """Both sides are networks of one machine. In the first, only root may connect to db, and the node may offer anything."""
    os.chmod(a.directory, 0o711)
    os.chdir(a.directory)
    os.seteuid(NOBODY)
    nobody = await Side().connect(".", a.container)
    os.seteuid(0)
    here, there = await Endpoint().start(a, "here"), await Endpoint().start(office, "there")
    assert (await a.request("near", "db@home")).network_service_endpoint_name == "here"
    with refused("no sufficient privileges"):
        await nobody.request("denied")
    with refused("no sufficient privileges"):
        await nobody.call(f"{ENDPOINTS}/Unregister", name="here")
    with refused("no sufficient privileges"):
        await nobody.define(({}, {"app": "mine"}, False))
    with refused("no sufficient privileges"):
        await Endpoint().start(nobody, "mine")
    await nobody.call(f"{SERVICES}/Register", name="granted")
    for user in [nobody, a]:
        await Endpoint().start(user, "taken", network_service_names=["granted"])
        os.unlink("taken.endpoint")
    found = await a.call(f"{ENDPOINTS}/Find", network_service_endpoint={"name": "taken"}, watch=True)
    assert found.network_service_endpoint.path_ids == ["a/uid/0"], "an operator displaces another user"
    with refused("no sufficient privileges"):
        await Endpoint().start(nobody, "taken", network_service_names=["granted"])
    with refused("too many services"):
        for number in range(40):
            await nobody.call(f"{SERVICES}/Register", name=f"service{number}-u{NOBODY}")
    with refused(f"user {NOBODY} does not own this network namespace"):
        await nobody.request("foreign", "db@office")
    assert [one.latest.context.extra_context["hopmesh/client"] for one in [here, there]] == ["a/uid/0", f"a/uid/{NOBODY}"]
    nobody.channel.headers["hopmesh-owner-bin"] = b"\x18\x01"
    with refused("no sufficient privileges"):
        await nobody.request("forged")

    wire, links = await a.request("far", "db@office"), a.run("ip link")
    assert (await a.request(wire)).network_service_endpoint_name == "there" and a.run("ip link") == links
    await a.call(CLOSE, wire)
    assert not (await a.call(MONITOR, network_services=["db@office"])).connections
    await a.request("far", "db@office")
    async with a.stream(MONITOR, path_segments=[{"id": "far"}]) as events:
        await events.recv_message()
        await office.call(f"{ENDPOINTS}/Unregister", name="there")
        assert (await events.recv_message()).type == DELETE


async def thousand(a, _):
    await a.await_endpoint("")
    times = []
    for number in range(1000):
        began = time.monotonic()
        wire = await a.request(f"w{number}")
        times.append(1000 * (time.monotonic() - began))
    assert len((await a.call(MONITOR)).connections) == 1000
    a.run(f"ping -c1 -w30 -I {wire.id} 10.9.0.1")
    first, last, times = sorted(times[:100])[50], sorted(times[-100:])[50], sorted(times)
    print(f"p50 {times[499]:.0f} ms, p99 {times[989]:.0f} ms; p50 of the first and last 100: {first:.0f}, {last:.0f} ms")


async def main(scenario, *sides):
    await globals()[scenario](await Side().connect(*sides[:2]), await Side().connect(*sides[2:]))


asyncio.run(main(*sys.argv[1:]))
