# Three nodes on one machine, for development: without TLS or passwords, and therefore published
# only on loopback. Redis clients connect to ports 6379 to 6381, gRPC clients to 7379 to 7381.
name: kontiki

x-node: &node
  image: kontiki:0.2.0
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  environment:
    KONTIKI_PEERS: 1=node1:7379,2=node2:7379,3=node3:7379
    KONTIKI_RESP_LISTEN: 0.0.0.0:6379
    KONTIKI_GRPC_LISTEN: 0.0.0.0:7379
    KONTIKI_HTTP_LISTEN: 0.0.0.0:8379
    KONTIKI_INSECURE_LISTEN: "true"
    KONTIKI_INSECURE_CONSOLE: "true"

services:
  node1:
    <<: *node
    command: [serve, --node-id=1, "--resp-advertise=127.0.0.1:6379"]
    volumes: ["node1:/data"]
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:7379:7379", "127.0.0.1:8379:8379"]
  node2:
    <<: *node
    command: [serve, --node-id=2, "--resp-advertise=127.0.0.1:6380"]
    volumes: ["node2:/data"]
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:7380:7379", "127.0.0.1:8380:8379"]
  node3:
    <<: *node
    command: [serve, --node-id=3, "--resp-advertise=127.0.0.1:6381"]
    volumes: ["node3:/data"]
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:7381:7379", "127.0.0.1:8381:8379"]

volumes:
  node1:
  node2:
  node3:
