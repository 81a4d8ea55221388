# An ordinary Compose file, in which web finds db by name. docs/guides/docker.md runs it on two hosts.
services:
  web:
    image: ${WEB_IMAGE:-nginx}
    restart: unless-stopped
    depends_on: [db]
  db:
    image: ${DB_IMAGE:-redis}
    restart: unless-stopped
