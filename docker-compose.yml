# Runs a cluster of hosts on one machine: docker compose up -d --scale host=4
# Works with docker-compose 1.29 and Compose v2. In production, each host runs one agent (docs/guides/containers.md).
services:
  host:
    image: ${STARLING_IMAGE:-starling}
    build:
      context: .
      args:
        BASE: ${BASE:-node:24-bookworm-slim}
    environment:
      # The service's name resolves to all of its hosts, so that they find each other.
      STARLING_SEED: host
      # Only these containers are on the project's network. Real hosts need a key.
      STARLING_ADMIT_ANYONE: "true"
    cap_drop: [ALL]
    cap_add: [NET_ADMIN]
    security_opt: ["no-new-privileges:true"]
    read_only: true
    tmpfs: [/run/starling]
    # Each host has its own volume, which survives restarts and recreation. --renew-anon-volumes (-V) replaces it.
    volumes: [/var/lib/starling]
    # In a container /proc/sys is read-only, so the agent cannot set this.
    sysctls:
      net.ipv4.ip_forward: 1
    # `always` would also restart an agent after `starling leave`.
    restart: on-failure
