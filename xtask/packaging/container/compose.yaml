# A web server that the members of a network reach as http://web:8080. See docs/guide/image.md.
#
#     HOPMESH_INVITE=hopmesh1… docker compose up --detach

services:
  hopmesh:
    image: localhost/hopmesh
    restart: unless-stopped
    environment:
      # From your environment. Only the first start needs it.
      HOPMESH_INVITE:
      HOPMESH_NODE_NAME: compose
      HOPMESH_SERVICE: '[{ name = "web", port = 8080 }]'
    volumes:
      - state:/var/lib/hopmesh
    # Without these two, the node runs in userspace.
    cap_add: [NET_ADMIN]
    devices: [/dev/net/tun]

  # Replace this with your program. It shares the node's addresses and names.
  web:
    image: docker.io/library/busybox:1.37
    command: [sh, -c, "echo hello >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"]
    init: true
    restart: unless-stopped
    network_mode: service:hopmesh
    depends_on: [hopmesh]

volumes:
  state:
