"""Home Assistant's MQTT discovery. Usage: discovery.py announce|discover COUNT"""

import json
import sys

from paho_client import Client, mqtt

role, count = sys.argv[1], int(sys.argv[2])
client = Client("127.0.0.1", mqtt.MQTTv311)
if role == "announce":
    for number in range(count):
        config = {"unique_id": number, "state_topic": f"zigbee2mqtt/{number}", "device": {"name": "sensor " * 80}}
        client.paho.publish(f"homeassistant/sensor/{number}/temperature/config", json.dumps(config), retain=True)
        client.paho.publish(config["state_topic"], str(number), retain=True)
    client.publish("zigbee2mqtt/bridge/state", "online")
else:
    client.subscribe("homeassistant/+/+/+/config", qos=0)
    configs = client.take(count)
    assert all(message.retain for message in configs)
    topics = [(json.loads(message.payload)["state_topic"], 0) for message in configs]
    # Home Assistant subscribes to each entity's state, 500 filters at a time.
    for start in range(0, count, 500):
        client.paho.subscribe(topics[start : start + 500])
    assert sorted(int(message.payload) for message in client.take(count)) == list(range(count))
client.close()
