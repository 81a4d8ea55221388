# An application on two hosts, in which web finds db by name. docs/names.md has the commands.
x-starling: &starling
  networks: [starling]
  dns: ${GATEWAY:?set GATEWAY to the dns address that starling status shows}
  dns_search: starling.internal
  dns_opt: ["ndots:1"]

services:
  web:
    <<: *starling
    image: ${WEB_IMAGE:-nginx}
  db:
    <<: *starling
    image: ${DB_IMAGE:-redis}

networks:
  starling:
    external: true
