# db runs on h2, and web on the host of the command. docs/guides/docker.md starts both with one command.
services:
  web:
    image: ${WEB_IMAGE:-nginx}
    depends_on: [db]
  db:
    image: ${DB_IMAGE:-redis}
    deploy:
      placement:
        constraints: ["node.hostname == ${DB_HOST:-h2}"]
