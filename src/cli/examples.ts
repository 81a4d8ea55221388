/** Examples for the help. Each example runs as written once the host names and addresses are adapted. */

import type { Command } from 'commander'
import { wrapHelpCommandLine, wrapHelpParagraph } from './help-layout.ts'

export interface HelpExample {
  readonly description: string
  readonly commandLine: string
}

const exampleNodeId = '12D3KooWLhh2RuxogPeWuRhmnAoUxM6LFyVSyD6RN8t4JquV1FJa'

/** Each unindented line names a command. Its examples follow, each as a comment line and a command line. */
const builtInExamples = `
up
  # Start a cluster, and print the line for the other hosts:
  starling up
  # The same, for hosts across the internet or behind NAT:
  starling up --encrypt
  # What would a cluster with this pool change here?
  starling up --pool 10.200.0.0/14 --dry-run
down
  # What would be removed from this host?
  starling down --dry-run
  # Remove everything, also settings and keys:
  starling down --delete-settings
agent
  # The same on every host:
  starling agent --seed 10.0.1.71,10.0.1.72 --cluster-key-file /etc/starling/key
  # With IPv6:
  starling agent --seed h1 --cluster-key-file /etc/starling/key --pool 172.16.0.0/12 --pool fd00:5::/48 --prefix-length 22 --prefix-length 64
  # On one LAN, where hosts find each other:
  starling agent --discover --cluster-key-file /etc/starling/key
  # What would a start change on this host?
  starling agent --seed 10.0.1.71 --cluster-key-file /etc/starling/key --dry-run
config
  # The settings that a start with this flag would have:
  starling config --seed 10.0.1.71
status
  # Is all well?
  starling status
  # Wait until this host has converged, at most a minute:
  starling status --wait --timeout 60
  # Are all hosts well?
  starling status --cluster
claims
  # Who has which subnet?
  starling claims
routes
  # What is wanted, and what does the kernel have?
  starling routes
  # Only routes that are not in the kernel:
  starling routes --json | jq '.routes[] | select(.state != "installed")'
peers
  # Who is connected, who is down, and since when?
  starling peers
top
  # Watch this host until q:
  starling top
explain
  # Whose address is this, and what does the kernel do with it?
  starling explain 172.16.8.7
  # How is h3, and who says so?
  starling explain h3
  # Where does a packet from one container to another get lost?
  starling explain 172.16.0.9 172.16.8.7
  # The same by their names:
  starling explain web.shop db.shop
  # Does network policy let this port pass?
  starling explain web db --port 5432
doctor
  # Before the first start, with the settings that the agent will have:
  starling doctor --seed 10.0.1.71
  # For a bug report, with names and addresses replaced:
  starling doctor --bundle starling-bundle.tar.gz --anonymize
watch
  # Events from now on:
  starling watch
  # Only warnings and errors:
  starling watch --json | jq --unbuffered 'select(.level == "warn" or .level == "error")'
announce
  # Let all nodes route a network behind this host to it:
  starling announce 10.9.0.0/16
withdraw
  # Stop that:
  starling withdraw 10.9.0.0/16
set
  # On each host, in any order; both take full effect once all hosts can follow:
  starling set encrypt=required
  # Go back to the default:
  starling set --unset mtu
key status
  # See who is locked out:
  starling key status
key rotate
  # Change the key, and print the line for the other hosts:
  starling key rotate
  # Host h4 was stolen:
  starling key rotate --without h4
key switch
  # Keep the key out of the process list:
  starling key switch - < new-key.txt
key show
  # For a host that was down during the rotation:
  starling key show
evict
  # Host h3 never comes back:
  starling evict h3
leave
  # Take this host out of the cluster, once its containers have ended:
  starling leave
purge
  # Remove every route of starling from this host:
  starling purge
resync
  # Put back what was purged or changed:
  starling resync
ip list
  # Who has which address?
  starling ip list
ip allocate
  # An address for a virtual machine:
  starling ip allocate vm1 --name vm1
  # A certain address:
  starling ip allocate vm2 --address 172.16.8.40
ip release
  # All addresses of vm1:
  starling ip release vm1
  # One address, whoever has it:
  starling ip release 172.16.8.40
ip adopt
  # After the lease file was lost:
  starling ip adopt
  # From another cache:
  starling ip adopt --from /var/lib/cni/cache/results
admin init
  # Once, off the cluster:
  starling admin init --cluster starling
admin admit
  # Admit a node for 90 days:
  starling admin admit ${exampleNodeId} --name h3 --until 90d > h3.paper
admin revoke
  # Revoke a node; install the file on any host to tell the cluster:
  starling admin revoke ${exampleNodeId} > h3.end
admin token
  # Ten hosts named h1, h2 and so on may join within a day:
  starling admin token --count 10 --name-pattern 'h*' --until 1d --out tokens
admin show
  # What is in a file?
  starling admin show h3.paper
admin install
  # On the host of the certificate:
  starling admin install h3.paper
  # From the machine of the operator:
  ssh h3 starling admin install - < h3.paper
help
  # A command:
  starling help ip allocate
  # A code from starling status or the log:
  starling help route-alien
completion
  # For bash, from the next login on:
  starling completion bash > /etc/bash_completion.d/starling
  # In this bash:
  eval "$(starling completion bash)"
  # For zsh, in a directory of $fpath:
  starling completion zsh > /usr/local/share/zsh/site-functions/_starling
  # For fish:
  starling completion fish > ~/.config/fish/completions/starling.fish
`

type Examples = ReadonlyMap<string, readonly HelpExample[]>

export const parseExamples = (features: readonly { readonly examples?: string }[]): Examples =>
  new Map(
    [
      ...[builtInExamples, ...features.map((each) => each.examples ?? '')]
        .join('')
        .matchAll(/^(\w.*)\n((?: {2}.*\n)+)/gm),
    ].map(([, name = '', all = '']) => [
      name,
      [...all.matchAll(/ {2}# (.*)\n {2}(.*)\n/g)].map(
        ([, description = '', commandLine = '']) => ({
          description,
          commandLine,
        }),
      ),
    ]),
  )

export function addExamples(command: Command, examples: Examples, parentPrefix = ''): void {
  for (const each of command.commands) {
    const name = `${parentPrefix}${each.name()}`
    // A command with subcommands shows the first example of each subcommand.
    const own =
      examples.get(name) ??
      each.commands.flatMap((one) => examples.get(`${name} ${one.name()}`)?.slice(0, 1) ?? [])
    if (own.length > 0) each.addHelpText('after', () => formatExamples(own))
    addExamples(each, examples, `${name} `)
  }
}

const formatExamples = (own: readonly HelpExample[]): string =>
  `\nExamples:\n${own.map(({ description, commandLine }) => `${wrapHelpParagraph(description, '  # ')}\n${wrapHelpCommandLine(commandLine)}`).join('\n')}`
