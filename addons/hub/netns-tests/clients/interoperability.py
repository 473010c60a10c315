"""The cases of paho's interoperability suite (client_test.py and client_test5.py), under their names there.

Usage: interoperability.py SUBSCRIBERS_HUB PUBLISHERS_HUB. The policy must deny only the topic `denied`.
"""

import sys
import time
import unittest
import uuid

from paho.mqtt.reasoncodes import ReasonCodes
from paho_client import Client, PacketTypes, Raw, mqtt, properties, text

HERE, THERE = sys.argv[1:3]


class Version3(unittest.TestCase):
    version = mqtt.MQTTv311

    def setUp(self):
        self.name = uuid.uuid4().hex[:8]
        self.topic = "test/" + self.name
        self.subscriber, self.publisher = self.client(), self.client(THERE)

    def client(self, host=HERE, **options):
        client = Client(host, self.version, **options)
        self.addCleanup(client.close)
        return client

    def received(self, client=None):
        """All messages before a marker. It takes the same path as they did, so no test has to sleep."""
        client, marker = client or self.subscriber, "marker/" + uuid.uuid4().hex[:8]
        client.subscribe(marker)
        self.publisher.publish(marker, qos=2)
        messages = []
        while (message := client.next()).topic != marker:
            messages.append(message)
        return messages

    def payloads(self, client=None):
        return [message.payload.decode() for message in self.received(client)]

    def test_basic(self):
        self.assertEqual(self.subscriber.subscribe(self.topic), 2)
        for qos in range(3):
            self.publisher.publish(self.topic, qos=qos)
        self.assertEqual([message.qos for message in self.received()], [0, 1, 2])
        twice = Raw(HERE, self.version)
        twice.send(0x10, twice.connect)
        twice.expect_disconnect(0x82)
        self.assertEqual(Raw(HERE, 9).code, 1)

    def test_retained_messages(self):
        for payload, expected in [("x", [(0, True), (1, True), (2, True)]), ("", [])]:
            for qos in range(3):
                self.publisher.publish(f"{self.topic}/{qos}", payload, qos, retain=True)
            client = self.client()
            client.subscribe(self.topic + "/+", qos=2)
            self.assertEqual([(message.qos, message.retain) for message in self.received(client)], expected)
            client.unsubscribe(self.topic + "/+")

    def test_will_message(self):
        self.subscriber.subscribe(self.topic)
        self.client(THERE, will=dict(topic=self.topic, payload="polite")).close()
        self.client(THERE, will=dict(topic=self.topic, payload="crashed", qos=2)).crash()
        self.assertEqual(self.subscriber.next().payload, b"crashed")

    def test_zero_length_clientid(self):
        self.assertEqual(Raw(HERE, self.version).code, 0)
        self.assertEqual(Raw(HERE, self.version, flags=0).code, 0 if self.subscriber.v5 else 2)

    def test_offline_message_queueing(self):
        client = self.client(name=self.name, expiry=999)
        client.subscribe(self.topic)
        client.close()
        for qos in (1, 2):
            self.publisher.publish(self.topic, str(qos), qos)
        client = self.client(name=self.name, expiry=999)
        self.assertEqual((client.present, self.payloads(client)), (True, ["1", "2"]))
        client.close()
        self.assertFalse(self.client(name=self.name).present)

    def test_overlapping_subscriptions(self):
        self.subscriber.subscribe(self.topic + "/#", 1)
        self.subscriber.subscribe(self.topic + "/+", 2)
        self.publisher.publish(self.topic + "/a", qos=2)
        self.assertEqual([message.qos for message in self.received()], [2])

    def test_keepalive(self):
        self.subscriber.subscribe(self.topic)
        Raw(THERE, self.version, flags=6, keepalive=1, will=text(self.topic) + text("silent")).expect_disconnect(0x8D)
        self.assertEqual(self.payloads(), ["silent"])

    def test_redelivery_on_reconnect(self):
        first = Raw(HERE, self.version, self.name, flags=0, SessionExpiryInterval=999)
        first.subscribe(self.topic)
        for qos in (1, 2):
            self.publisher.publish(self.topic, qos=qos)
            first.next()
        second = self.client(name=self.name, expiry=999)
        first.expect_disconnect(0x8E)
        self.assertEqual([(message.qos, message.dup) for message in self.received(second)], [(1, True), (2, True)])

    def test_subscribe_failure(self):
        self.assertEqual(self.subscriber.subscribe("denied"), 0x87 if self.subscriber.v5 else 0x80)

    def test_dollar_topics(self):
        self.subscriber.subscribe("+/" + self.name)
        self.publisher.publish("$test/" + self.name, "hidden")
        self.assertEqual(self.payloads(), [])
        self.subscriber.subscribe("$test/+")
        self.publisher.publish("$test/" + self.name, "named")
        self.assertEqual(self.payloads(), ["named"])

    def test_unsubscribe(self):
        for level in "ab":
            self.subscriber.subscribe(self.topic + level)
        self.subscriber.unsubscribe(self.topic + "a")
        for level in "ab":
            self.publisher.publish(self.topic + level, level)
        self.assertEqual(self.payloads(), ["b"])

    def test_shared_subscriptions(self):
        members = [self.subscriber, self.client(THERE)]
        for member in members:
            member.subscribe("$share/group/" + self.topic)
        for payload in "abcd":
            self.publisher.publish(self.topic, payload)
        self.assertEqual(sorted(map(self.payloads, members)), [["a", "c"], ["b", "d"]])


class Version5(Version3):
    version = mqtt.MQTTv5

    def will(self, payload, delay):
        return dict(topic=self.topic, payload=payload, properties=properties("WILLMESSAGE", WillDelayInterval=delay))

    def test_session_expiry(self):
        self.subscriber.subscribe(self.topic)
        self.client(name=self.name, expiry=999).close()
        client = self.client(name=self.name, expiry=999, will=self.will("expired", 999))
        self.assertTrue(client.present)
        with_will = ReasonCodes(PacketTypes.DISCONNECT, identifier=4)
        client.close(reasoncode=with_will, properties=properties("DISCONNECT", SessionExpiryInterval=1))
        self.assertEqual(self.subscriber.next().payload, b"expired")
        self.assertFalse(self.client(name=self.name, expiry=999).present)

    def test_will_delay(self):
        self.subscriber.subscribe(self.topic)
        self.client(THERE, name=self.name, expiry=999, will=self.will("cancelled", 999)).crash()
        start = time.monotonic()
        self.client(THERE, name=self.name, expiry=999, will=self.will("delayed", 1)).crash()
        self.assertEqual(self.subscriber.next().payload, b"delayed")
        self.assertGreaterEqual(time.monotonic() - start, 1)

    def assert_forwarded(self, **values):
        self.subscriber.subscribe(self.topic)
        self.publisher.publish(self.topic, **values)
        received = self.subscriber.next().properties
        self.assertEqual({name: getattr(received, name) for name in values}, values)

    def test_user_properties(self):
        self.assert_forwarded(UserProperty=[("b", "1"), ("a", "2"), ("b", "3")])

    def test_payload_format(self):
        self.assert_forwarded(PayloadFormatIndicator=1, ContentType="text/plain")

    def test_request_response(self):
        self.assert_forwarded(ResponseTopic="test/reply", CorrelationData=b"\0\1")

    def test_publication_expiry(self):
        client = self.client(name=self.name, expiry=999)
        client.subscribe(self.topic)
        client.close()
        self.received()
        for seconds in (1, 900):
            self.publisher.publish(self.topic, MessageExpiryInterval=seconds)
        self.received()
        time.sleep(1.1)  # The expiry of a message causes no event.
        [message] = self.received(self.client(name=self.name, expiry=999))
        self.assertIn(message.properties.MessageExpiryInterval, range(2, 900))

    def test_subscribe_options(self):
        self.subscriber.subscribe(self.topic, noLocal=True, retainAsPublished=True)
        self.subscriber.publish(self.topic, "own")
        self.publisher.publish(self.topic, "other", retain=True)
        self.assertEqual([(message.payload, message.retain) for message in self.received()], [(b"other", True)])
        for handling, count in enumerate([2, 1, 0]):
            client = self.client()
            for _ in range(2):
                client.subscribe(self.topic, retainHandling=handling)
            self.assertEqual(len(self.received(client)), count)

    def test_assigned_clientid(self):
        self.assertNotEqual(self.subscriber.connack.AssignedClientIdentifier, self.client().connack.AssignedClientIdentifier)

    def test_subscribe_identifiers(self):
        self.subscriber.subscribe(self.topic, identifier=456789)
        self.subscriber.subscribe(self.topic + "/#", identifier=2)
        self.publisher.publish(self.topic)
        self.assertEqual(sorted(self.subscriber.next().properties.SubscriptionIdentifier), [2, 456789])

    def test_client_topic_alias(self):
        self.subscriber.subscribe(self.topic)
        for topic in (self.topic, ""):
            self.publisher.publish(topic, TopicAlias=self.publisher.connack.TopicAliasMaximum)
        self.assertEqual([message.topic for message in self.received()], [self.topic] * 2)
        client = Raw(HERE, self.version)
        client.send(0x30, text(self.topic) + properties("PUBLISH", TopicAlias=9999).pack())
        client.expect_disconnect(0x94)

    def test_server_topic_alias(self):
        """The hub assigns no aliases, which the standard allows."""
        client = self.client(TopicAliasMaximum=1)
        client.subscribe(self.topic)
        for _ in range(2):
            self.publisher.publish(self.topic)
        self.assertEqual([message.topic for message in self.received(client)], [self.topic] * 2)

    def test_server_keep_alive(self):
        """The hub accepts the client's interval, which the standard allows."""
        self.assertFalse(hasattr(self.subscriber.connack, "ServerKeepAlive"))

    def test_maximum_packet_size(self):
        client = self.client(MaximumPacketSize=64)
        for subscriber in (client, self.subscriber):
            subscriber.subscribe(self.topic)
        large = "x" * (client.connack.MaximumPacketSize - 30)
        for payload in (large, "small"):
            self.publisher.publish(self.topic, payload)
        self.assertEqual(self.payloads(client), ["small"])
        self.assertTrue(self.payloads() == [large, "small"])
        raw = Raw(HERE, self.version)
        raw.stream.write(b"\x30\xff\xff\xff\x7f")
        raw.stream.flush()
        raw.expect_disconnect(0x95)

    def test_flow_control1(self):
        client = Raw(HERE, self.version, ReceiveMaximum=2)
        client.subscribe(self.topic)
        for _ in range(3):
            self.publisher.publish(self.topic)
        self.received()
        client.send(0xC0)
        self.assertEqual([client.next()[0] for _ in range(3)], [0x32, 0x32, 0xD0])
        client.send(0x40, b"\0\1")
        self.assertEqual(client.next()[0], 0x32)

    def test_flow_control2(self):
        client, maximum = Raw(HERE, self.version), self.subscriber.connack.ReceiveMaximum
        for packet_id in range(1, maximum + 2):
            client.send(0x34, text(self.topic) + packet_id.to_bytes(2, "big") + b"\0")
        self.assertEqual({client.next()[0] for _ in range(maximum)}, {0x50})
        client.expect_disconnect(0x93)


unittest.main(argv=sys.argv[:1] + sys.argv[3:], failfast=True, warnings="ignore")
