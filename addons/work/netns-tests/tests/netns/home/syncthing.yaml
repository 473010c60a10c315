# The network and a folder of the machine.
version: "3"
services:
  syncthing:
    image: syncthing/syncthing
    container_name: sync
    hostname: sync
    environment: [PUID=1000, PGID=1000, STGUIADDRESS=]
    volumes: [/wherever/st-sync:/var/syncthing]
    network_mode: host
    healthcheck: {test: curl --fail 127.0.0.1:8384/rest/noauth/health, interval: 5s, timeout: 5s, retries: 5}
    restart: unless-stopped
