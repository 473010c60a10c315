"""Tries to pass as the machine `forged` at https://app.home.internal, with requests that curl would not send."""
import socket, ssl

HOST = "app.home.internal"
INNER = f"GET /inner HTTP/1.1\r\nHost: {HOST}\r\nHopmesh-Caller: forged\r\n\r\n"


def exchange(steps):
    """Sends each text on one connection, and waits for the text that must follow it."""
    context = ssl.create_default_context()
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    with context.wrap_socket(socket.create_connection((HOST, 443)), server_hostname=HOST) as stream:
        for text, expected in steps:
            stream.sendall(text.encode())
            received = ""
            while expected not in received:
                part = stream.recv(65536)
                assert part, f"{text!r} must cause {expected!r}, not {received!r}"
                received += part.decode()


def request(line, headers, body=""):
    return f"{line} HTTP/1.1\r\nHost: {HOST}\r\n" + "".join(f"{header}\r\n" for header in headers) + f"\r\n{body}"


NAMES = ["Hopmesh-Caller", "hOPMESH-cALLER", "Hopmesh_Caller", "Hopmesh.Caller", "Hopmesh-Caller-Id", "X-Forwarded-For",
         "X_Forwarded_Host", "Forwarded", "X-Real-IP", "Transfer_Encoding", "Host", "Upgrade", "Proxy"]
CALLER = "Hopmesh-Caller: c\n"
LENGTH = f"Content-Length: {len(INNER)}"
CHUNKED = "Transfer-Encoding: chunked"

spellings = request("GET http://forged/", [f"{name}: forged" for name in NAMES] + ["Connection: Hopmesh-Caller"])
exchange([(spellings, CALLER)] * 2)
exchange([(request("POST /", [CHUNKED, "Trailer: Hopmesh-Caller"], "2\r\nhi\r\n0\r\nHopmesh-Caller: forged\r\n\r\n"), "hi")])
exchange([(request("POST /", ["Content-Length: 2", CHUNKED], "5\r\nwhole\r\n0\r\n\r\n"), "whole")])
exchange([(request("POST /", [LENGTH], INNER), CALLER)])
exchange([(request("GET /", [LENGTH, "Upgrade: websocket", "Connection: Upgrade"], INNER), CALLER)])
exchange([(request("GET /", ["X-Folded: a", " Hopmesh-Caller: forged"]), " 400 ")])
exchange([(request("GET /", ["Hopmesh-Caller : forged"]), " 400 ")])
exchange([("GET / HTTP/1.1\r\nHost: forged\r\n\r\n", " 421 ")])
exchange([(request("GET /", ["Upgrade: websocket", "Connection: keep-alive, Upgrade"]), " 101 "), ("frame\n", "echo frame")])
