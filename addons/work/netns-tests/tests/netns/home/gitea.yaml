# A relative folder, the time zone of the machine, and a named network.
version: "3"
networks: {forge: {external: false}}
services:
  server:
    image: gitea/gitea:1.22
    container_name: forge
    environment: [USER_UID=1000, USER_GID=1000]
    volumes: [./state:/data, /etc/localtime:/etc/localtime:ro, /etc/timezone:/etc/timezone:ro]
    networks: [forge]
    ports: ["3000:3000", "2222:22"]
    restart: always
