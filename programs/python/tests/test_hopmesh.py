"""Tests of the installed package, with several nodes in one process: `python -m unittest discover programs/python/tests`."""

import asyncio
import shutil
import ssl
import subprocess
import sys
import tempfile
import unittest

import hopmesh

# Turns off every mechanism that would send beyond this machine.
SETTINGS = "dht.enabled = false\nlan.enabled = false\nport_mapping.enabled = false\nstream.enabled = false"


async def run_python(program: str, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    # Python warns of a fork in a process with threads.
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program, *arguments]
    return await asyncio.to_thread(lambda: subprocess.run(command, capture_output=True, timeout=60))


class TwoNodes(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        self.server = await hopmesh.create("lab", temporary=True, name="server", settings=SETTINGS)
        self.addAsyncCleanup(self.server.close)
        self.client = await hopmesh.join(await self.server.invite(tags=["web"]), name="client", settings=SETTINGS)
        self.addAsyncCleanup(self.client.close)
        self.listener = await self.server.publish("db", 5432)

    async def test_a_large_transfer_waits_for_its_reader_and_ends_in_one_direction(self) -> None:
        reader, writer = await self.client.connect("db:5432")
        remote_reader, remote_writer, caller = await self.listener.accept()
        self.assertEqual((caller.name, caller.tags), ("client", ["web"]))
        self.assertEqual(writer.get_extra_info("sockname"), remote_writer.get_extra_info("peername"))
        data = bytes(range(256)) * 100_000
        writer.write(data)
        writer.write_eof()
        with self.assertRaises(asyncio.TimeoutError):
            await asyncio.wait_for(writer.drain(), 0.2)
        self.assertTrue(await remote_reader.read() == data)
        remote_writer.write(b"thanks")
        remote_writer.close()
        await remote_writer.wait_closed()
        self.assertEqual(await reader.read(), b"thanks")
        writer.close()

    async def test_closing_a_node_delivers_what_was_written(self) -> None:
        _, writer = await self.client.connect("db")
        reader, remote_writer, _ = await self.listener.accept()
        reading = asyncio.create_task(reader.read())
        writer.write(bytes(3_000_000))
        writer.close()
        await self.client.close()
        self.assertEqual(len(await reading), 3_000_000)
        remote_writer.close()

    async def test_closing_a_node_waits_for_a_receiver_that_pauses(self) -> None:
        _, writer = await self.client.connect("db")
        reader, remote_writer, _ = await self.listener.accept()
        writer.write(bytes(1_000_000))
        writer.close()
        closing = asyncio.create_task(self.client.close())
        await asyncio.sleep(3)
        self.assertEqual(len(await reader.read()), 1_000_000)
        await closing
        remote_writer.close()

    async def test_closing_a_node_reports_a_receiver_that_resets(self) -> None:
        _, writer = await self.client.connect("db")
        _, remote_writer, _ = await self.listener.accept()
        writer.write(bytes(5_000_000))
        writer.close()
        closing = asyncio.create_task(self.client.close())
        # `close` waits from the second round of the loop on.
        for _round in range(3):
            await asyncio.sleep(0)
        remote_writer.transport.abort()
        with self.assertRaises(ConnectionResetError):
            await closing

    async def test_closing_a_node_reports_an_upload_that_was_lost_before(self) -> None:
        _, writer = await self.client.connect("db")
        _, remote_writer, _ = await self.listener.accept()
        writer.write(bytes(5_000_000))
        writer.close()
        remote_writer.transport.abort()
        with self.assertRaises(ConnectionError):
            await writer.wait_closed()
        with self.assertRaises(ConnectionResetError):
            await self.client.close()

    async def test_a_connection_can_start_tls(self) -> None:
        async def secure(writer: asyncio.StreamWriter, is_server: bool) -> asyncio.WriteTransport:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
            # These ciphers need no certificate.
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
            context.maximum_version = ssl.TLSVersion.TLSv1_2
            context.set_ciphers("aNULL:@SECLEVEL=0")
            plain = writer.transport
            secured = await asyncio.get_running_loop().start_tls(plain, plain.get_protocol(), context, server_side=is_server)
            assert secured
            return secured

        _, writer = await self.client.connect("db")
        reader, remote_writer, _ = await self.listener.accept()
        client, _server = await asyncio.gather(secure(writer, False), secure(remote_writer, True))
        client.write(bytes(300_000))
        self.assertEqual(await reader.readexactly(300_000), bytes(300_000))
        writer.close()
        remote_writer.close()

    @unittest.skipUnless(shutil.which("openssl"), "it needs openssl")
    async def test_tls_checks_the_dialled_name(self) -> None:
        server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        with tempfile.TemporaryDirectory() as folder:
            request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=db -addext subjectAltName=DNS:db -keyout key -out crt"
            subprocess.run(request.split(), cwd=folder, check=True, capture_output=True)
            server.load_cert_chain(f"{folder}/crt", f"{folder}/key")
            client = ssl.create_default_context(cafile=f"{folder}/crt")

        async def handshake(address: str, name: str | None = None) -> BaseException | None:
            _, writer = await self.client.connect(address)
            _, remote_writer, _ = await self.listener.accept()
            both = writer.start_tls(client, server_hostname=name), remote_writer.start_tls(server)
            outcome, _ = await asyncio.gather(*both, return_exceptions=True)
            writer.transport.abort()
            remote_writer.transport.abort()
            return outcome

        self.assertIsNone(await handshake("db"))
        self.assertIsNone(await handshake("db:5432"))
        self.assertIsInstance(await handshake("server:5432"), ssl.SSLCertVerificationError)
        self.assertIsNone(await handshake("server:5432", "db"))

    async def test_a_revoked_node_says_so(self) -> None:
        await self.client.resolve("db")
        await self.server.revoke("client")
        with self.assertRaises(hopmesh.RevokedError):
            await self.client.wait_closed()

    @unittest.skipIf(sys.platform == "win32", "Windows cannot fork")
    async def test_a_forked_child_gets_an_error(self) -> None:
        program = f"""
import asyncio, hopmesh, os
node = asyncio.run(hopmesh.create("lab", temporary=True, settings={SETTINGS!r}))
if os.fork() == 0:
    asyncio.run(node.identity())
os.wait()
"""
        done = await run_python(program)
        self.assertIn(b"forked process", done.stderr)

    @unittest.skipIf(sys.platform == "win32", "Windows cannot fork")
    async def test_a_node_starts_again_while_a_forked_child_lives(self) -> None:
        program = f"""
import asyncio, hopmesh, os, sys
node = asyncio.run(hopmesh.create("lab", state_dir=sys.argv[1], settings={SETTINGS!r}))
listener = asyncio.run(node.publish("web", 80))
ended, alive = os.pipe()
if os.fork() == 0:
    os.close(alive)
    os.read(ended, 1)
    sys.exit()
asyncio.run(node.close())
asyncio.run(hopmesh.start(sys.argv[1], settings={SETTINGS!r}))
"""
        with tempfile.TemporaryDirectory() as folder:
            done = await run_python(program, f"{folder}/state")
        self.assertEqual((done.returncode, done.stderr), (0, b""))

    async def test_a_handler_of_atexit_can_use_a_node(self) -> None:
        program = f"""
import asyncio, atexit, hopmesh
atexit.register(lambda: print(asyncio.run(node.identity()).name))
node = asyncio.run(hopmesh.create("lab", temporary=True, name="job", settings={SETTINGS!r}))
"""
        done = await run_python(program)
        self.assertEqual((done.stdout.strip(), done.stderr), (b"job", b""))

    async def test_an_abort_and_a_closed_node_are_errors(self) -> None:
        reader, writer = await self.client.connect("db")
        _, remote_writer, _ = await self.listener.accept()
        remote_writer.transport.abort()
        with self.assertRaises(ConnectionError):
            await reader.read()
        reader, writer = await self.client.connect("db")
        await self.client.close()
        with self.assertRaises(OSError):
            await reader.read()
        with self.assertRaises(hopmesh.ClosedError):
            await self.client.identity()

    async def test_a_cancelled_accept_loses_no_connection(self) -> None:
        accepting = asyncio.create_task(self.listener.accept())
        await asyncio.sleep(0)
        accepting.cancel()
        _, writer = await self.client.connect(("db", 5432))
        _, remote_writer, _ = await self.listener.accept()
        writer.close()
        remote_writer.close()

    async def test_closing_a_listener_ends_its_accept_and_its_service(self) -> None:
        watch = self.client.watch("db")
        while not await anext(watch):
            pass
        accepting = asyncio.create_task(self.listener.accept())
        await asyncio.sleep(0)
        self.listener.close()
        await self.server.publish("mail", 5432)
        with self.assertRaises(hopmesh.ClosedError):
            await accepting
        self.assertEqual(await anext(watch), [])

    async def test_a_datagram_is_answered(self) -> None:
        with await self.server.publish_udp("clock", 0) as service, await self.client.bind_udp() as socket:
            await socket.sendto(b"time?", (await self.client.resolve("clock"))[0])
            datagram, sender = await service.recvfrom()
            self.assertEqual((datagram, await self.server.whois(sender[0])), (b"time?", await self.client.identity()))
            await service.sendto(b"noon", sender)
            self.assertEqual((await socket.recvfrom())[0], b"noon")

    async def test_errors_have_their_classes(self) -> None:
        with self.assertRaises(ConnectionRefusedError):
            await self.client.connect("server:1")
        with self.assertRaises(hopmesh.InUseError):
            await self.server.publish("mail", 5432)
        with self.assertRaises(hopmesh.DeniedError):
            await self.client.invite()
        with self.assertRaises(hopmesh.InvalidInputError):
            await hopmesh.join("hello")
        with self.assertRaisesRegex(hopmesh.InvalidInputError, "state_dir"):
            await hopmesh.create("lab", settings=SETTINGS)
        with tempfile.TemporaryDirectory() as empty, self.assertRaises(hopmesh.NotFoundError):
            await hopmesh.start(empty)

    async def test_the_interpreter_exits_quietly_and_stops_a_forgotten_node(self) -> None:
        program = f"""
import asyncio, hopmesh, sys
async def main():
    global node, listener, streams, accepting
    node = await hopmesh.join(sys.argv[1], name="job", settings={SETTINGS!r})
    listener = await node.publish("work", 1)
    streams = await node.connect("db")
    accepting = asyncio.create_task(listener.accept())
asyncio.run(main())
"""
        done = await run_python(program, await self.server.invite())
        self.assertEqual((done.returncode, done.stderr), (0, b""))
        async for instances in self.server.watch("work"):
            if not instances:
                break
