# One Traefik for the containers of all hosts. docs/guides/proxies.md has the commands.
services:
  traefik:
    image: traefik:v3
    command: --providers.docker.exposedbydefault=false
    ports: ["80:80"]
    # In place of /var/run/docker.sock.
    volumes: [/run/starling/shared/labels:/var/run:ro]
    restart: unless-stopped
  web:
    image: nginx
    labels:
      traefik.enable: "true"
      traefik.http.routers.web.rule: Host(`web.example.com`)
      traefik.http.services.web.loadbalancer.server.port: "80"
    # Traefik sends it no request before this has passed.
    healthcheck: { test: [CMD, bash, -c, "< /dev/tcp/127.0.0.1/80"], interval: 1s }
    # It serves for six seconds after its stop signal, while Traefik learns of that.
    stop_signal: SIGTERM
    command:
      - sh
      - -c
      - trap 'sleep 6; kill -QUIT $$server; wait; exit' TERM; nginx -e stderr -c /etc/sites/web.conf & server=$$!; wait
    volumes: [".:/etc/sites:ro"]
    restart: unless-stopped
