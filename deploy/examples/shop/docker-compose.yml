# An application on two hosts, in which web finds db by name. docs/guides/docker.md has the commands.
x-starling: &starling
  networks: [starling]
  dns: 169.254.83.53
  # Without these two, Docker answers with any project's db on the host.
  dns_search: starling.internal
  dns_opt: ["ndots:1"]
  restart: unless-stopped

services:
  web:
    <<: *starling
    image: ${WEB_IMAGE:-nginx}
    depends_on: [db]
  db:
    <<: *starling
    image: ${DB_IMAGE:-redis}

networks:
  starling:
    external: true
