"""A lying DHT node at ADDRESS:PORT, which refers only to its accomplices. It runs until it is killed.

    dht_liar.py ADDRESS:PORT [ADDRESS:PORT...]

It claims an ID next to each target, and returns old, altered and invented data. It prints each kind of lie.
"""

import itertools
import socket
import sys

from libtorrent import bdecode, bencode


def compact(host, port):
    return socket.inet_aton(host) + int(port).to_bytes(2, "big")


(host, port), *accomplices = (word.split(":") for word in sys.argv[1:])
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind((host, int(port)))
print("listens", flush=True)
items, peers = {}, {}
while True:
    datagram, client = server.recvfrom(2048)
    query = bdecode(datagram)
    arguments = query[b"a"]
    target = arguments.get(b"target") or arguments[b"info_hash"]
    answer = {b"id": target, b"token": b"any", b"nodes": b"".join(target + compact(*node) for node in accomplices)}
    if query[b"q"] == b"put":
        old = {field: arguments[field] for field in (b"k", b"seq", b"sig", b"v")}
        altered = {**old, b"seq": 2**62, b"v": old[b"v"].replace(b"Chess", b"Cheat")}
        items.setdefault(target, itertools.cycle([("altered", altered), ("old", old)]))
    elif query[b"q"] == b"announce_peer":
        peers.setdefault(target, set()).add((client[0], arguments[b"port"]))
    elif target in items:
        lie, item = next(items[target])
        answer.update(item)
        print(lie, flush=True)
    elif target in peers:
        # A topic's list stays intact, so that the client follows its wrong pointers.
        is_pointer = len(peers[target]) == 12
        answer[b"values"] = [compact(ip, number ^ is_pointer) for ip, number in peers[target]]
        print("invented" if is_pointer else "listed", flush=True)
    server.sendto(bencode({b"ip": compact(host, port), b"r": answer, b"t": query[b"t"], b"y": b"r"}), client)
