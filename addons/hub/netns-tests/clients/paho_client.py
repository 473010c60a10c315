"""A blocking wrapper around paho's MQTT client."""

import queue
import socket

import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.subscribeoptions import SubscribeOptions

# Seconds to wait for an event. Only a failing test waits this long.
PATIENCE = 60


def properties(packet, **values):
    result = Properties(getattr(PacketTypes, packet))
    for name, value in values.items():
        setattr(result, name, value)
    return result


def number(code):
    return getattr(code, "value", code)


class Client:
    """With `expiry`, the session is persistent and an existing one is resumed."""

    def __init__(self, host, version, name="", expiry=0, will=None, **connect):
        self.v5 = version == mqtt.MQTTv5
        self.messages, self.replies = queue.Queue(), queue.Queue()
        clean = None if self.v5 else not expiry
        self.paho = paho = mqtt.Client(client_id=name, clean_session=clean, protocol=version, reconnect_on_failure=False)
        paho.on_message = lambda _client, _data, message: self.messages.put(message)
        paho.on_connect = paho.on_subscribe = paho.on_unsubscribe = lambda _client, _data, *reply: self.replies.put(reply)
        if will:
            paho.will_set(**will)
        options = dict(clean_start=not expiry, properties=properties("CONNECT", SessionExpiryInterval=expiry, **connect))
        paho.connect(host, **(options if self.v5 else {}))
        paho.loop_start()
        flags, code, *rest = self.replies.get(timeout=PATIENCE)
        assert number(code) == 0, code
        self.present, self.connack = bool(flags["session present"]), rest and rest[0]

    def subscribe(self, topic, qos=2, identifier=None, **options):
        if self.v5:
            extra = identifier and properties("SUBSCRIBE", SubscriptionIdentifier=identifier)
            self.paho.subscribe(topic, options=SubscribeOptions(qos, **options), properties=extra)
        else:
            self.paho.subscribe(topic, qos)
        return number(self.replies.get(timeout=PATIENCE)[1][0])

    def unsubscribe(self, topic):
        self.paho.unsubscribe(topic)
        self.replies.get(timeout=PATIENCE)

    def publish(self, topic, payload="x", qos=1, retain=False, **values):
        sent = self.paho.publish(topic, payload, qos, retain, properties("PUBLISH", **values) if values else None)
        sent.wait_for_publish(PATIENCE)

    def next(self):
        return self.messages.get(timeout=PATIENCE)

    def take(self, count):
        return [self.next() for _ in range(count)]

    def close(self, **options):
        self.paho.disconnect(**options)
        self.paho.loop_stop()

    def crash(self):
        self.paho.socket().shutdown(socket.SHUT_RDWR)
        self.paho.loop_stop()


def text(value):
    return len(value).to_bytes(2, "big") + value.encode()


class Raw:
    """A client for the misbehaviour that paho prevents. Its packets are shorter than 128 bytes."""

    def __init__(self, host, version, name="", flags=2, keepalive=0, will=b"", **connect):
        self.stream = socket.create_connection((host, 1883), PATIENCE).makefile("rwb")
        self.no_properties = b"\0" if version == mqtt.MQTTv5 else b""
        extra = self.no_properties and properties("CONNECT", **connect).pack()
        will = will and self.no_properties + will
        self.connect = text("MQTT") + bytes([version, flags, 0, keepalive]) + extra + text(name) + will
        self.send(0x10, self.connect)
        self.code = self.next()[1][1]

    def send(self, header, body=b""):
        self.stream.write(bytes([header, len(body)]) + body)
        self.stream.flush()

    def next(self):
        header, length = self.stream.read(2)
        return header, self.stream.read(length)

    def subscribe(self, topic):
        self.send(0x82, b"\0\1" + self.no_properties + text(topic) + b"\2")
        assert self.next()[0] == 0x90

    def expect_disconnect(self, reason):
        rest = self.stream.read()
        assert rest == (self.no_properties and bytes([0xE0, 2, reason, 0])), rest
