"""Sends a message to itself over a WebSocket, with each version of MQTT. paho names the server as its origin."""

import sys
import queue

import paho.mqtt.client as mqtt

from paho_client import PATIENCE

for version, path in [(mqtt.MQTTv31, "/mqtt"), (mqtt.MQTTv311, "/ws"), (mqtt.MQTTv5, "/")]:
    messages = queue.Queue()
    client = mqtt.Client(client_id="paho", transport="websockets", protocol=version)
    client.ws_set_options(path=path)
    client.on_connect = lambda client, *_: client.subscribe("echo", 1)
    client.on_subscribe = lambda client, *_: client.publish("echo", path, 1)
    client.on_message = lambda _client, _data, message: messages.put(message.payload.decode())
    client.connect(sys.argv[1], 8083)
    client.loop_start()
    assert messages.get(timeout=PATIENCE) == path
    client.disconnect()
    client.loop_stop()
