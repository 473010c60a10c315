# A hardened container with an init process and a relative folder.
services:
  radicale:
    image: tomsquest/docker-radicale
    container_name: calendar
    init: true
    read_only: true
    cap_drop: [ALL]
    cap_add: [CHOWN, KILL, SETGID, SETUID]
    security_opt: ["no-new-privileges:true"]
    deploy: {resources: {limits: {memory: 200M, pids: 64}}}
    volumes: [./data:/data]
    ports: ["127.0.0.1:5232:5232"]
    healthcheck: {test: curl --fail 127.0.0.1:5232, interval: 5s, retries: 5}
    restart: unless-stopped
