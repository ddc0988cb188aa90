# Three nodes over QUIC, secured by a shared secret. docs/kubernetes.md has the commands that start them.
name: chitchat

x-agent: &agent
  # docker build -f deploy/container/Containerfile -t chitchat:0.5.0 .
  image: chitchat:0.5.0
  pull_policy: never
  environment:
    CHITCHAT_CLUSTER: try
    # Not a file, because Compose mounts it with its owner on the host, and the agent is user 65532.
    CHITCHAT_SECRET: ${CHITCHAT_SECRET:?put the output of `chitchat secret` into .env, as docs/kubernetes.md shows}
    CHITCHAT_SEEDS: node-1,node-2,node-3
    # A node is healthy only once it has found a peer.
    CHITCHAT_READY_MIN_NODES: "2"
    CHITCHAT_STATE_DIR: /var/lib/chitchat
    # Not 127.0.0.1, which a published port cannot reach.
    CHITCHAT_ADMIN_HTTP: "[::]:7281"
    # The names under which other containers may use the HTTP API.
    CHITCHAT_ADMIN_HTTP_HOSTS: node-1,node-2,node-3
    # The live page hides all other keys.
    CHITCHAT_ADMIN_SHOW: role
  # Not `on-failure`, which does not start the agents after a reboot. This also restarts a node after `chitchat leave`,
  # so use `docker compose stop`, which makes it leave too.
  restart: unless-stopped
  # A leave takes up to 15 s. Without this setting, podman 4.3 kills the agent immediately.
  stop_grace_period: 20s
  cap_drop: [ALL]
  healthcheck:
    # Not CMD-SHELL, because the image has no shell.
    test: [CMD, /chitchat, ready]
    interval: 5s
    start_period: 30s

# The host name is the node id, to which the state in the volume belongs.
services:
  node-1:
    <<: *agent
    hostname: node-1
    volumes: ["node-1:/var/lib/chitchat"]
    # The live page, at http://localhost:7281/.
    ports: ["127.0.0.1:7281:7281"]
  node-2:
    <<: *agent
    hostname: node-2
    volumes: ["node-2:/var/lib/chitchat"]
  node-3:
    <<: *agent
    hostname: node-3
    volumes: ["node-3:/var/lib/chitchat"]

volumes:
  node-1:
  node-2:
  node-3:
