"""The parts that the stand-ins for NSM's programs share. TLS, HTTP/2 and JWT come from other libraries than ours."""

import asyncio
import contextlib
import datetime
import json
import os
import pathlib
import signal
import socket
import ssl
import sys
import time
import weakref

import grpclib.client
import jwt
import regopy
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from google.protobuf import descriptor_pool, message_factory
from grpc_tools import protoc  # noqa: F401 (makes .proto files importable)
from grpclib.const import Cardinality
from grpclib.exceptions import GRPCError, StreamTerminatedError

HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[1] / "protocol/proto"))
for file in ["networkservice", "registry", "workload", "health"]:
    __import__(f"{file}_pb2")
POOL = descriptor_pool.Default()

FAILURES = (GRPCError, StreamTerminatedError, OSError, EOFError)
NAME = os.environ.get("NSM_NAME", "nsc")
# The defaults of the stock programs and of grpc-go, in seconds.
TOKEN_LIFETIME = int(os.environ.get("NSM_MAX_TOKEN_LIFETIME", "600s").removesuffix("s"))
REQUEST_TIMEOUT = 15
DIAL_BACKOFF = 1

REGO = regopy.Interpreter()
REGO.add_module("rules.rego", (HERE / "rules.rego").read_text())
RULES = REGO.build("faults := data.path.faults")


def message(name):
    return message_factory.GetMessageClass(POOL.FindMessageTypeByName(name))


def signature(name):
    """The cardinality, request type and reply type of a method."""
    method = POOL.FindMethodByName(name.replace("/", "."))
    cardinality = Cardinality.UNARY_STREAM if method.server_streaming else Cardinality.UNARY_UNARY
    return cardinality, message(method.input_type.full_name), message(method.output_type.full_name)


def faults(tokens, neighbour, certificate):
    """The rules that a path breaks. `neighbour` is the index of the segment of the certificate's owner."""
    segments = [{"token": token} for token in tokens]
    REGO.set_input_term(json.dumps({"path_segments": segments, "neighbour": neighbour, "certificate": certificate}))
    return json.loads(str(REGO.query_bundle(RULES)))["bindings"]["faults"]


class Socket(socket.socket):
    """A unix socket below TLS that sends each queued descriptor with one byte, like grpcfd."""

    by_number = weakref.WeakValueDictionary()

    def __init__(self, fileno=None):
        super().__init__(socket.AF_UNIX, fileno=fileno)
        self.queued = []
        Socket.by_number[self.fileno()] = self

    def accept(self):
        accepted, address = super().accept()
        return Socket(accepted.detach()), address

    def send(self, data):
        sent = 0
        while self.queued and sent < len(data):
            sent += socket.send_fds(self, [data[sent : sent + 1]], self.queued[:1])
            os.close(self.queued.pop(0))
        return sent + super().send(data[sent:])


class Neighbour:
    """The other end of a TLS connection."""

    def __init__(self, transport):
        tls = transport.get_extra_info("ssl_object")
        assert tls.selected_alpn_protocol() == "h2"
        ((kind, self.id),) = tls.getpeercert()["subjectAltName"]
        assert kind == "URI"
        self.certificate = ssl.DER_cert_to_PEM_cert(tls.getpeercert(binary_form=True))
        self.socket = Socket.by_number[transport.get_extra_info("socket").fileno()]

    def send_file(self, path):
        self.socket.queued.append(os.open(path, os.O_PATH))
        status = os.stat(path)
        return f"inode://{status.st_dev}/{status.st_ino}"

    def token_in(self, headers):
        """The token in the headers of a call, and its expiry. Ends the program where a stock one would only warn."""
        try:
            (token,), (expiry,) = headers.getall("nsm-client-token"), headers.getall("nsm-client-token-expires")
            expires = int(datetime.datetime.strptime(expiry, "%Y-%m-%dT%H:%M:%S%z").timestamp())
        except (KeyError, ValueError) as error:
            sys.exit(f"the path is refused: the headers have no token with an expiry: {error!r}")
        self.judge([token], 0)
        if expires != jwt.decode(token, options={"verify_signature": False})["exp"]:
            sys.exit(f"the path is refused: its token does not expire at {expiry}")
        return token, expires

    def judge(self, tokens, index):
        """Ends the program if the path breaks a rule. A stock program would retry, which could hide the fault."""
        if broken := faults(tokens, index, self.certificate):
            sys.exit(f"the path is refused: {broken}")


class Channel(grpclib.client.Channel):
    """One connection to the socket in an environment variable, with TLS if there is an identity."""

    def __init__(self, identity=None, variable="NSM_CONNECT_TO"):
        super().__init__(path=os.environ[variable].removeprefix("unix://"))
        self.identity = identity
        self.headers = {} if identity else {"workload.spiffe.io": "true"}

    async def _create_connection(self):
        raw = Socket()
        try:
            raw.connect(self._path)
        except OSError:
            raw.close()
            await asyncio.sleep(DIAL_BACKOFF)
            raise
        tls = {"ssl": self.identity.tls(ssl.PROTOCOL_TLS_CLIENT), "server_hostname": ""} if self.identity else {}
        transport, protocol = await self._loop.create_unix_connection(self._protocol_factory, sock=raw, **tls)
        self.server = self.identity and Neighbour(transport)
        return protocol

    async def __aenter__(self):
        await self.__connect__()
        return self

    @contextlib.asynccontextmanager
    async def stream(self, method, request=None, timeout=None, /, **fields):
        cardinality, request_type, reply_type = signature(method)
        metadata = {}
        if self.identity:
            token, expires = self.identity.token(self.server)
            expires = datetime.datetime.fromtimestamp(expires, datetime.UTC).isoformat()
            metadata = {"nsm-client-token": token, "nsm-client-token-expires": expires}
        options = {"metadata": metadata | self.headers, "timeout": timeout}
        async with self.request(f"/{method}", cardinality, request_type, reply_type, **options) as stream:
            await stream.send_message(request or request_type(**fields), end=True)
            yield stream
            if cardinality.server_streaming:
                await stream.cancel()

    async def call(self, method, request=None, /, **fields):
        """Returns the first reply, and keeps its headers."""
        async with self.stream(method, request, REQUEST_TIMEOUT, **fields) as stream:
            reply = await stream.recv_message()
            self.reply_headers = stream.initial_metadata
        return reply


class Identity:
    """An X.509 SVID."""

    @classmethod
    async def fetch(cls, variable="SPIFFE_ENDPOINT_SOCKET"):
        async with Channel(variable=variable) as channel:
            return cls(*(await channel.call("SpiffeWorkloadAPI/FetchX509SVID")).svids)

    def __init__(self, svid):
        self.id, self.bundle = svid.spiffe_id, svid.bundle
        self.certificate = ssl.DER_cert_to_PEM_cert(svid.x509_svid)
        self.key = serialization.load_der_private_key(svid.x509_svid_key, None)
        # The demands of go-spiffe.
        extension = x509.load_der_x509_certificate(svid.x509_svid).extensions.get_extension_for_class
        assert [name.value for name in extension(x509.SubjectAlternativeName).value] == [self.id]
        assert not extension(x509.BasicConstraints).value.ca and not extension(x509.KeyUsage).value.key_cert_sign
        assert extension(x509.KeyUsage).value.digital_signature and self.key.curve.name == "secp256r1"

    def tls(self, role):
        context = ssl.SSLContext(role)
        context.check_hostname, context.verify_mode = False, ssl.CERT_REQUIRED
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.set_alpn_protocols(["h2"])
        context.load_verify_locations(cadata=self.bundle)
        form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        with open(os.memfd_create("svid"), "wb", buffering=0) as file:
            file.write(self.certificate.encode() + self.key.private_bytes(*form))
            context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
        return context

    def token(self, neighbour, **changes):
        claims = {"sub": self.id, "aud": [neighbour.id], "exp": int(time.time()) + TOKEN_LIFETIME} | changes
        return jwt.encode(claims, self.key, "ES256"), claims["exp"]


def tokens(connection):
    return [segment.token for segment in connection.path.path_segments]


def remaining(connection):
    """Seconds until the first token of the path expires."""
    return min(segment.expires.seconds for segment in connection.path.path_segments) - time.time()


async def first(*coroutines):
    """Returns the result of the coroutine that ends first, and cancels the others."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        return done.pop().result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def terminated():
    event = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, event.set)
    await event.wait()


def log(*words):
    print(f"{time.time() % 1000:.2f}", *words, file=sys.stderr, flush=True)
