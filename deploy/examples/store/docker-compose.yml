# A proxy in front of a service on several hosts. docs/guides/services.md has the commands.
x-starling: &starling
  image: ${IMAGE:-nginx}
  volumes: [".:/etc/store:ro"]
  networks: [default, starling]
  dns: 169.254.83.53
  dns_search: starling.internal
  dns_opt: ["ndots:1"]
  restart: unless-stopped

services:
  web:
    <<: *starling
    command: nginx -e stderr -c /etc/store/web.conf
    ports: ["8000:80"]
  api:
    <<: *starling
    labels:
      starling.address: auto
      starling.check: 80
    # It serves for a second after its stop signal, while the other hosts learn of that.
    stop_signal: SIGTERM
    command:
      - sh
      - -c
      - trap 'sleep 1; kill -QUIT $$server; wait; exit' TERM; nginx -e stderr -c /etc/store/api.conf & server=$$!; wait

networks:
  starling:
    external: true
