# Three servers on one machine, for trying a cluster: docs/start/install.md.
name: atoll

x-server: &server
  image: ${ATOLL_IMAGE:-localhost/atoll:mine}
  restart: unless-stopped
  stop_grace_period: 1m # A server hands its media over before it stops.
  mem_limit: 1280m # Keep this at 1.25 times ATOLL_MEMORY.
  secrets: [peer-secret]
  environment:
    ATOLL_MEMORY: 1G
    ATOLL_PEERS: atoll1:7400,atoll2:7400,atoll3:7400
    ATOLL_PEER_SECRET_FILE: /run/secrets/peer-secret
    ATOLL_DATA: /atoll/server
    ATOLL_DISK: /atoll/node
    # These addresses are beyond loopback, so clients need TLS and a login.
    ATOLL_LISTEN: 0.0.0.0:7400
    ATOLL_NBD: 0.0.0.0:10809
    ATOLL_REDIS: 0.0.0.0:6380
    ATOLL_S3: 0.0.0.0:9000
    ATOLL_SHARED_NAME: localhost
  healthcheck:
    test: [CMD, atoll, node, ls]
    interval: 10s
    start_period: 1m

services:
  atoll1:
    <<: *server
    hostname: atoll1
    command: [server, --advertise, atoll1]
    volumes: ["atoll1:/atoll"]
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:10809:10809", "127.0.0.1:6380:6380", "127.0.0.1:9000:9000"]
  atoll2:
    <<: *server
    hostname: atoll2
    command: [server, --advertise, atoll2]
    volumes: ["atoll2:/atoll"]
  atoll3:
    <<: *server
    hostname: atoll3
    command: [server, --advertise, atoll3]
    volumes: ["atoll3:/atoll"]

volumes:
  atoll1:
  atoll2:
  atoll3:

secrets:
  peer-secret:
    file: peer-secret
