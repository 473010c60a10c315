"""`serve ADDRESS...` answers on some ports. `ADDRESS TRAFFIC...` prints what happens to each kind of traffic."""
import select, socket, sys

# Longer than the MTU, so that UDP requests and replies are fragmented.
DATAGRAM = bytes(3000)


def family(address):
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def serve(addresses):
    servers = []
    for address in addresses:
        for port in (22, 443, 631, 3000):
            udp = socket.socket(family(address), socket.SOCK_DGRAM)
            udp.bind((address, port))
            servers += [udp, socket.create_server((address, port), family=family(address))]
    print("ready")
    while True:
        for server in select.select(servers, [], [])[0]:
            try:
                if server.type == socket.SOCK_DGRAM:
                    server.sendto(*server.recvfrom(len(DATAGRAM)))
                else:
                    with server.accept()[0] as connection:
                        connection.send(b"hello")
            except OSError:
                pass


def attempt(address, traffic, timeout_s):
    """Returns "open", "prohibited", or None after a timeout or another error."""
    is_v4 = family(address) == socket.AF_INET
    protocol, _, port = traffic.partition("/")
    kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
    icmp = 1 if is_v4 else 58
    with socket.socket(family(address), socket.SOCK_RAW, icmp) as errors, \
            socket.socket(family(address), kind, icmp if protocol == "ping" else 0) as client:
        client.settimeout(timeout_s)
        try:
            client.connect((address, int(port or 0)))
            if protocol != "tcp":
                client.send(DATAGRAM if port else bytes([8 if is_v4 else 128]) + bytes(15))
            return "open" if client.recv(1) else None
        except TimeoutError:
            return None
        except OSError:
            while select.select([errors], [], [], 0)[0]:
                error = errors.recv(100)
                if error[20:22] == b"\3\x0d" if is_v4 else error[:2] == b"\1\1":
                    return "prohibited"


if sys.argv[1] == "serve":
    serve(sys.argv[2:])
with open("/proc/sys/net/ipv4/ping_group_range", "w") as groups:
    groups.write("0 0")
for traffic in sys.argv[2:]:
    # Rejections are rate-limited, and the first long datagram may only discover the MTU.
    results = (attempt(sys.argv[1], traffic, 0.25 * number) for number in range(1, 12))
    print(next(filter(None, results), "silent"))
