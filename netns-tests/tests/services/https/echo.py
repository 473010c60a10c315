"""Usage: serve PEM, or NAME CA. The real gRPC library, with one streaming method that ends with a status."""
import sys, queue, grpc
from concurrent.futures import ThreadPoolExecutor


def echo(requests, context):
    yield from requests
    context.abort(grpc.StatusCode.NOT_FOUND, dict(context.invocation_metadata())["hopmesh-caller"])


pem = open(sys.argv[2], "rb").read()
if sys.argv[1] == "serve":
    methods = {"Echo": grpc.stream_stream_rpc_method_handler(echo)}
    server = grpc.server(ThreadPoolExecutor(), [grpc.method_handlers_generic_handler("Test", methods)])
    server.add_insecure_port("127.0.0.1:3003")
    server.add_secure_port("127.0.0.1:3004", grpc.ssl_server_credentials([(pem, pem)]))
    server.start()
    print("listening", flush=True)
    server.wait_for_termination()

channel = grpc.secure_channel(sys.argv[1], grpc.ssl_channel_credentials(pem))
for _ in range(2):
    requests = queue.Queue()
    replies = channel.stream_stream("/Test/Echo")(iter(requests.get, None), metadata=[("hopmesh-caller", "forged")])
    for message in [b"first", b"second"]:
        requests.put(message)
        assert next(replies) == message
    requests.put(None)
    assert (replies.code(), replies.details()) == (grpc.StatusCode.NOT_FOUND, "a"), replies
