# Two folders of the machine, and one port for both TCP and UDP.
services:
  qbittorrent:
    image: lscr.io/linuxserver/qbittorrent:latest
    container_name: torrents
    environment: [PUID=1000, PGID=1000, TZ=UTC, WEBUI_PORT=8080, TORRENTING_PORT=7000]
    volumes: [/path/to/downloads:/downloads, /path/to/qbittorrent/appdata:/config]
    ports: ["8080:8080", "7000:7000", "7000:7000/udp"]
    stop_grace_period: 20s
    restart: unless-stopped
