# A proxy in front of a service on several hosts. docs/guides/services.md has the commands.
x-nginx: &nginx
  image: ${IMAGE:-nginx}
  volumes: [".:/etc/store:ro"]
  restart: unless-stopped

services:
  web:
    <<: *nginx
    command: nginx -e stderr -c /etc/store/web.conf
    ports: ["8000:80"]
  api:
    <<: *nginx
    labels:
      starling.address: auto
      starling.check: 80
    # It serves for a second after its stop signal, while the other hosts learn of that.
    stop_signal: SIGTERM
    command:
      - sh
      - -c
      - trap 'sleep 1; kill -QUIT $$server; wait; exit' TERM; nginx -e stderr -c /etc/store/api.conf & server=$$!; wait
