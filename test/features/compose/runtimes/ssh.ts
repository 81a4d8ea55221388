/** Lets hosts log in to each other, with Debian's defaults for sshd. Only the hosts with Docker 28 have one. */

import type { DockerHost } from '../../../runtimes/docker-host.ts'

/** The hosts' names resolve nowhere, so the client's configuration names their addresses. */
export async function allowLogins(
  client: DockerHost,
  servers: readonly DockerHost[],
): Promise<void> {
  const key = await client.sh(`mkdir -p .ssh
    [ -e .ssh/id_ed25519 ] || ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub`)
  for (const server of servers) {
    const { name, address } = server.host
    const hostKey = await server.sh(`mkdir -p .ssh; echo '${key}' >> .ssh/authorized_keys
      ufw allow 22/tcp > /dev/null; systemctl -q enable --now ssh; cat /etc/ssh/ssh_host_ed25519_key.pub`)
    await client.sh(`echo '${address} ${hostKey}' >> .ssh/known_hosts
      printf 'Host ${name}\\n  HostName ${address}\\n' >> .ssh/config`)
  }
}

/** Adds the user `ops` to the group docker. It accepts the same keys as root. */
export const addOperator = `echo 'ops:*:1000:100::/home/ops:/bin/bash' >> /etc/passwd
  sed -i '/^docker:/s/$/ops/' /etc/group; mkdir -p /home/ops; cp -r .ssh /home/ops; chown -R ops /home/ops`
