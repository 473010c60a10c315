"""Usage: PORT [PEM]. A careless web application on $LISTEN or 127.0.0.1 that prints and returns each request. With PEM, it uses TLS."""
import http.server, os, ssl, sys, threading


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        if self.headers["Upgrade"]:
            self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n")
            self.wfile.write(b"echo " + self.rfile.readline())
            self.close_connection = True
        elif self.path == "/stream":
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\nfirst event\n")
            threading.Event().wait()
        else:
            self.do_POST()

    def do_POST(self):
        text = f"port {sys.argv[1]}: {self.requestline}\n{self.headers}".encode()
        # A body with a length stays unread, so it would count as the next request.
        while self.headers["Transfer-Encoding"] and (line := self.rfile.readline()).strip():
            text += line
        print(text.decode(), flush=True)
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n%s" % (len(text), text))


server = http.server.ThreadingHTTPServer((os.environ.get("LISTEN", "127.0.0.1"), int(sys.argv[1])), Handler)
if sys.argv[2:]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(sys.argv[2])
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
print("listening", flush=True)
server.serve_forever()
