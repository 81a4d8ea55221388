/**
 * Says which tests a path selects where imports cannot tell. Every real-host test runs the whole agent, so for src/
 * this table is a judgement: it names the tests that are about that code.
 *
 * Tests are globs below test/, without their suffix. A path selects the tests of all rows that it matches.
 */

/** These tests read the whole project, and take a few seconds. Every change selects them. */
export const testsOfEveryChange: readonly string[] = [
  '{architecture,slices,source-names,tiers}',
  'changes/*',
  'docs/*',
  'packaging/{compiled-agent,dependencies,old-node}',
]

const everything = ['**/*']
/** A cluster forms, routes packets and repairs itself. */
const smoke = ['e2e/{demo,repair}']
const mixedClusters = ['**/e2e/released']
const keys = ['e2e/{admission,key-advice,restore}', 'runtimes/set-and-key-rotation']
const leases = ['e2e/{leases,lost-leases}', 'features/cni/e2e/*', 'features/stellar/e2e/*']
const paths = ['e2e/{explain,nat,tunnel,tunnel-rules,underlays,uplink}']
const encryption = ['{e2e,runtimes}/encryption', 'e2e/release/wireguard-kernel']
const firewall = [
  'adapters/firewall/*',
  'e2e/{firewall,forward-dropped,forward-policy,open-forward}',
  'e2e/drawn-firewalls/*',
  'runtimes/{closed-*,firewalls,forward-policy,legacy-iptables,plain-firewalls}',
  'runtimes/host-changes/*',
  '**/allow-from',
]
const ownTables = [
  'adapters/{firewall/*,netlink/traffic-activity-reader}',
  'e2e/{encryption,firewall,open-forward,tunnel-rules}',
  'features/**/{allow-from,nft-versions,oldest-nft,repair,shared-chains}',
]
const missingModules = ['e2e/missing-modules', 'features/*/release/kernel-*']
const installation = [
  'deploy/{debian,tarball}',
  'e2e/down',
  'runtimes/{forward-policy,getting-started,plain-firewalls,set-and-key-rotation,up}',
  'runtimes/host-changes/*',
  'features/image/runtimes/cluster',
]
const output = ['cli/docs', 'e2e/{manual,problems}', 'runtimes/getting-started']
const image = ['image/*', 'features/*image*/**/*', 'features/docker/runtimes/*', 'release/*']
const packages = ['packaging/*', 'deploy/{debian,tarball}', 'e2e/package', 'release/*']

export const testsByPath: readonly (readonly [path: string, tests: readonly string[]])[] = [
  ['{package.json,package-lock.json,tsconfig.json,build.ts}', everything],
  ['{packaging/bundle.ts,setup/node/*}', everything],

  // A feature also selects each folder of test/features that names it, as `docker+names` does.
  ['src/features/*.ts', ['features/deletion', 'runtimes/up', ...smoke]],
  ['src/features/*/feature.ts', ['features/deletion', 'cli/docs']],
  ['src/{wire,features/*}/proto/*', ['api/*', 'cli/docs', 'runtimes/grpcurl', '**/e2e/stellar']],
  ['src/features/cni/**', ['features/{podman,kubernetes}/**/*', 'runtimes/up']],
  ['src/features/compose/**', ['runtimes/{existing-workloads,up}']],
  ['src/features/docker/**', ['runtimes/{existing-workloads,up}', '**/runtimes/projects']],
  ['src/features/{docker,names}/**', ['features/compose/runtimes/{lifecycle,second-day}']],
  ['{src/features/names/**,native/starling-holder.c}', ['features/compose/runtimes/{drawn,names}']],
  ['native/starling-holder.c', ['features/names/e2e/{holder,names}', ...image]],
  ['src/features/docker/**', ['features/*labels*/**/*']],
  ['src/features/image/**', ['image/*', 'runtimes/host-changes/sequences']],
  ['src/features/kubernetes/**', ['features/policy/e2e/{nodes,pods}']],
  ['src/features/{compose,names,policy,services}/**', mixedClusters],
  ['src/features/{names,services}/**', ['runtimes/{existing-workloads,up}']],
  ['src/features/page/browser/**', ['features/page/*']],
  ['src/features/podman/**', ['runtimes/up', '**/runtimes/projects']],
  ['src/features/policy/**', ['**/runtimes/{kubernetes-upgrade,lifecycle}']],

  ['src/core/{ip,step,vocabulary}/**', smoke],
  ['src/core/tsconfig.json', []],
  ['src/core/addresses/**', [...leases, 'runtimes/plain-namespaces']],
  ['src/core/agent/**', [...smoke, 'e2e/{cluster,problems}', 'simulations/chaos/e2e/*']],
  ['src/core/claims/**', [...smoke, 'e2e/{cloned-hosts,merging-clusters,pools,reclaim}']],
  ['src/core/{codes,text}/**', output],
  ['src/core/{gossip,records}/**', [...mixedClusters, 'e2e/{attacks-by-record,cluster}']],
  ['src/core/host/**', [...smoke, ...ownTables, 'e2e/{forward-policy,host-changes,tunnel}']],
  ['src/core/kernel/*', [...smoke, 'adapters/netlink/*', 'e2e/host-changes']],
  ['src/core/kernel/tables/**', ownTables],
  ['src/core/lists/**', [...mixedClusters, 'features/**/e2e/{lists,names,restore}']],
  ['src/core/liveness/**', ['e2e/{agent-down,cloned-hosts,reclaim}', 'simulations/chaos/e2e/*']],
  ['src/core/routing/**', [...smoke, 'e2e/{agent-down,host-changes,nat,pools,tunnel}']],
  ['src/core/{host/forward-*,host/firewall-*,kernel/tables/forward*.ts}', firewall],

  ['src/adapters/firewall/**', firewall],
  ['src/adapters/firewall/{firewall,managed-*,nft,own-tables,program,table-*}.ts', ownTables],
  ['src/adapters/firewall/leftovers.ts', ['e2e/down', 'features/*/e2e/removal']],
  ['src/adapters/host/**', ['adapters/host/*', 'e2e/{agent-in-container,problems}', ...leases]],
  ['src/adapters/libp2p/**', ['adapters/libp2p/*', ...mixedClusters]],
  ['src/adapters/libp2p/**', ['e2e/{admission,attacks-*,cluster,misconfigured,nat}']],
  ['src/adapters/netlink/**', ['adapters/netlink/*', ...smoke, '**/e2e/first-packets']],
  ['src/adapters/netlink/**', ['e2e/{host-changes,kernel-notification-flood,tunnel,uplink}']],
  ['src/adapters/netlink/{conntrack,set-elements}.ts', ['features/{policy,services}/e2e/*']],
  [
    'src/adapters/store/**',
    ['adapters/store/*', 'e2e/{full-disk,*leases,restore}', ...mixedClusters],
  ],
  ['src/migrations/**', ['**/released/stored-files', '**/earlier-release']],
  ['src/adapters/telemetry/**', ['e2e/{closed-pipe,problems,unread-log}']],
  ['src/adapters/web/**', ['features/{metrics,page}/**/*']],
  ['src/{adapters,cli}/doctor/**', ['cli/doctor/*', 'e2e/{doctor,missing-modules}']],

  ['src/api/**', ['api/*', 'features/stellar/**/*', 'runtimes/grpcurl', ...output]],
  ['src/cli/**', ['cli/**/*', 'e2e/{explain,manual}']],
  ['src/cli/{up,set,down,changes,migrations}/**', installation],
  [
    'src/cli/{*service,*forwarding,*admission,check-upgrade,runtime,replace-file,settings-file,systemd}.ts',
    installation,
  ],
  ['src/cli/{down/*,changes/agent-traces.ts}', ['features/*/e2e/removal', 'e2e/forward-policy']],
  ['src/cli/changes/firewall*', ['runtimes/*firewalls']],
  ['src/cli/systemd.ts', ['runtimes/legacy-iptables']],
  ['src/config/**', ['e2e/{misconfigured,pools}', 'runtimes/up', ...output]],
  [
    'src/daemon/**',
    [...smoke, 'e2e/{agent-*,compiled-code,misconfigured,problems,restore}', '**/discover'],
  ],
  ['src/messages/**', output],
  ['src/{ports/**,runtime/**,*.ts}', smoke],
  ['src/starling.ts', ['runtimes/old-node']],
  ['src/wire/**', [...mixedClusters, 'api/descriptor', 'e2e/{attacks-by-bytes,restore}']],

  // These subjects lie in several layers, and their files are named after them.
  ['src/{core/admission,cli/key}/**', keys],
  ['src/**/{admin*,admission,credential,enforcement,*key*}.ts', keys],
  ['src/{core/paths/encryption,adapters/netlink/wireguard}/**', encryption],
  ['src/**/{kill-switch,wireguard*}.ts', encryption],
  ['src/{core/paths/**,adapters/host/{mtu,*probe*}.ts}', paths],
  ['src/**/{nat-*,tunnel*,uplink}.ts', paths],
  ['src/**/explain*.ts', ['e2e/explain']],
  ['src/**/{lease*,cli/ip}.ts', leases],
  ['src/**/duplicate-identity*.ts', ['e2e/cloned-hosts']],
  ['src/**/{config/edit,settings-rollout}.ts', ['runtimes/set-and-key-rotation']],
  ['src/**/{doctor/firewall,classify-forwarded}.ts', ['e2e/drawn-firewalls/*']],
  ['src/**/nftables-listener.ts', ['adapters/firewall/*']],
  ['src/**/{bridge-netfilter,kernel-module,next-boot*}.ts', ['e2e/release/bridge-netfilter']],
  ['src/**/*modules.ts', missingModules],

  ['native/*', ['**/native/**/*', 'features/{cni,podman}/**/*', 'image/*']],
  ['native/starling-monitor.c', ['adapters/{firewall,netlink}/*', 'e2e/kernel-notification-flood']],
  ['native/{forwarding-hold.*,starling-relay.c,starling-supervisor.c}', image],
  ['{Dockerfile,.dockerignore,deploy/docker/*}', image],
  ['Dockerfile', ['features/{cni,kubernetes}/runtimes/*']],
  ['{packaging/**,LICENSE}', packages],
  ['packaging/debian/{p*,undo-journal.sh}', [...installation, 'cli/changes/*']],
  ['deploy/**', ['deploy/*', 'packaging/deb']],
  ['deploy/{examples,systemd}/**', ['runtimes/existing-workloads', ...installation]],
  ['deploy/examples/forum/*', ['features/compose/runtimes/cluster']],
  ['deploy/examples/sites/*', ['features/compose+labels/**/*']],
  ['deploy/{firewalld,ufw}/*', ['runtimes/firewalls']],
  ['deploy/kubernetes/*', ['features/kubernetes/**/*']],
  ['deploy/nomad/*', ['features/cni/runtimes/nomad']],
  ['docker-compose.yml', ['simulations/chaos/e2e/*']],

  ['{README.md,docs/**}', ['cli/docs', 'e2e/manual']],
  ['docs/reference/requirements.md', ['**/oldest-nft']],
  ['docs/reference/by-hand.md', ['runtimes/plain-namespaces']],
  ['docs/reference/threat-model.md', ['**/ways-of-installing']],
  ['bench/*', ['bench']],
  [
    '{test/released/**,test/features/*/released/record.ts}',
    ['**/released/stored-files', 'migrations/*', '**/earlier-release'],
  ],
  ['test/transcripts/*', ['core/agent/transcript']],
  ['test/deploy/alerts.test.yml', ['deploy/alerts']],
  ['test/native/release/*', ['native/release/*']],
  ['test/{run,file-run}.ts', ['setup/setup']],

  // The static checks or the tests of every change cover these.
  ['{*.md,.gitignore,.biome/*,biome.json,knip.json,.ci/*,.github/**}', []],
  ['simulations/{{lab,sim}/observed,chaos/evaluation/violation}.ts', []],
  ['test/durations.json', []],
  // No test runs these tools.
  [
    '{setup/prefetch,simulations/hostile/run,test/{bare,features/page/pictures,features/policy/member-spread}}.ts',
    [],
  ],
]
