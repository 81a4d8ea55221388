# Runs the agent of one host: docker compose up -d on each. docs/reference/container.md explains each line.
# Works with docker-compose 1.29 and later.
volumes:
  # A fixed name, so that the volume does not depend on the project directory.
  starling:
    name: starling

services:
  # Answers containers' DNS queries, also while the agent is stopped. Without STARLING_DNS, it only waits.
  resolver:
    image: ${STARLING_IMAGE:-starling}
    container_name: starling-resolver
    entrypoint: starling-holder 169.254.83.53 fd53:83::53 --
    command: >-
      node --max-semi-space-size=1 --v8-pool-size=1
      /opt/starling/dist/resolver.cjs /run/starling/names 169.254.83.53 fd53:83::53
    environment: [MALLOC_ARENA_MAX=1, MALLOC_TOP_PAD_=65536]
    network_mode: host
    # Only to bind its sockets, and to become nobody.
    cap_drop: [ALL]
    cap_add: [NET_RAW, SETUID, SETGID, KILL]
    security_opt: ["no-new-privileges:true"]
    read_only: true
    tmpfs: [/var/lib/starling]
    volumes: [/run/starling/names:/run/starling/names:ro]
    healthcheck:
      disable: true
    restart: unless-stopped

  starling:
    image: ${STARLING_IMAGE:-starling}
    container_name: starling
    # The agent writes the host's routes.
    network_mode: host
    pid: host
    cap_drop: [ALL]
    cap_add: [NET_ADMIN, NET_RAW, SYS_PTRACE]
    security_opt: ["no-new-privileges:true"]
    read_only: true
    volumes:
      - starling:/var/lib/starling
      - /run/starling:/run/starling
      # CNI and podman need rslave, but with it Compose 5 may not create the directory.
      - /run/netns:/run/netns:${STARLING_NETNS_MODE:-ro}
      - /run/docker/plugins:/run/docker/plugins
      # Docker's API tells the names of containers. It also controls Docker, so it is mounted only if .env names it.
      - ${STARLING_DOCKER_SOCKET:-/dev/null}:${STARLING_DOCKER_SOCKET:-/run/docker.sock}
    # `always` would also restart an agent after `starling leave`.
    restart: on-failure
    # Each setting takes its value from .env, or stays unset. `env_file` would fail where there is no such file.
    # `npm run docs` writes this list.
    environment:
      RESOLVER_DIRECTORY: /run/starling/names
      STARLING_ACCEPT_PREFIXES:
      STARLING_ADMIT_ANYONE:
      STARLING_ALLOW_FROM:
      STARLING_ANNOUNCE:
      STARLING_ANTI_ENTROPY_MS:
      STARLING_BRIDGE:
      STARLING_CERTIFICATE_FILE:
      STARLING_CLUSTER:
      STARLING_CLUSTER_KEY:
      STARLING_CLUSTER_KEY_ACCEPT:
      STARLING_CLUSTER_KEY_ACCEPT_FILE:
      STARLING_CLUSTER_KEY_FILE:
      STARLING_CNI_BIN_DIR:
      STARLING_CNI_CONF_DIR:
      STARLING_CONFIG:
      STARLING_DIAL_NETWORKS:
      STARLING_DISCOVER:
      STARLING_DISPLACED_AFTER:
      STARLING_DNS:
      STARLING_DNS_RESOLVER:
      STARLING_DOCKER_PLUGIN:
      STARLING_DOCKER_SOCKET:
      STARLING_ENCRYPT:
      STARLING_FAST_PATH:
      STARLING_GRPC_CERT_FILE:
      STARLING_GRPC_CLIENT_CA_FILE:
      STARLING_GRPC_KEY_FILE:
      STARLING_GRPC_LISTEN:
      STARLING_INSECURE:
      STARLING_INTERFACE:
      STARLING_ISOLATE:
      STARLING_JOIN_TIMEOUT_MS:
      STARLING_JOIN_TOKEN:
      STARLING_JOIN_TOKEN_FILE:
      STARLING_KUBERNETES:
      STARLING_LEAK_MS:
      STARLING_LISTEN:
      STARLING_LOG_FORMAT:
      STARLING_LOG_LEVEL:
      STARLING_MASQUERADE:
      STARLING_METRIC:
      STARLING_METRICS_LISTEN:
      STARLING_MTU:
      STARLING_NAME:
      STARLING_NEXT_HOP:
      STARLING_NODES_MAX:
      STARLING_NO_MASQUERADE:
      STARLING_OPEN_FORWARD:
      STARLING_OPERATOR_KEY:
      STARLING_POOL:
      STARLING_PORT:
      STARLING_PREFIX_LENGTH:
      STARLING_PROTOCOL:
      STARLING_PUBLIC_ADDRESS:
      STARLING_RECLAIM_AFTER:
      STARLING_REFUSE_RELAY:
      STARLING_REFUSE_UNCLAIMED:
      STARLING_RESERVE:
      STARLING_RESYNC_MS:
      STARLING_ROUTES_MAX:
      STARLING_SEED:
      STARLING_SETTLE_MS:
      STARLING_SHARE_LABELS:
      STARLING_SOCKET:
      STARLING_SOCKET_GROUP:
      STARLING_SOCKET_READ_GROUP:
      STARLING_STAGED:
      STARLING_STATE_DIR:
      STARLING_TABLE:
      STARLING_TENURE_MS:
      STARLING_TOMBSTONE_MS:
      STARLING_TUNNEL:
      STARLING_TUNNEL_PORT:
      STARLING_UI_LISTEN:
      STARLING_WATCH_MS:
      STARLING_WEB_CERT_FILE:
      STARLING_WEB_CLIENT_CA_FILE:
      STARLING_WEB_KEY_FILE:
      STARLING_WEB_NAME:
      STARLING_WIREGUARD_PORT:
