/** Fuzzes each parser of the C programs with libFuzzer, for FUZZ_SECONDS each. */

import assert from 'node:assert/strict'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { run, runAllowingFailure } from '../../../simulations/lab/programs.ts'
import { randomSeed } from '../../seed.ts'
import { sanitizerFlags, sourceDirectory } from '../programs.ts'

const seconds = Number(process.env.FUZZ_SECONDS ?? 20)

const call = JSON.stringify({
  network: { name: 'n', options: { bridge: 'b', mtu: '1400' }, labels: { 'starling.allow': 'a"' } },
  network_options: { static_ips: null, aliases: ['db'] },
  port_mappings: [{ host_port: 80, container_port: 80, protocol: 'tcp,udp', range: 2 }],
  interfaces: [{ name: 'eth0', sandbox: '/n' }],
  ips: [{ address: '10.0.0.2/22', gateway: '10.0.0.1' }],
  dns: { nameservers: ['10.0.0.1'] },
})

/** RTM_NEWROUTE for 172.16.4.0/22, with the attributes RTA_TABLE and RTA_DST. */
const route = Buffer.from(
  [
    '2c000000180000000000000000000000',
    '02160000fe03000100000000',
    '08000f00fe000000',
    '08000100ac100400',
  ].join(''),
  'hex',
)

const monitorBufferBytes = 8_192

/** Returns a full buffer of the monitor, which ends with this message. */
function atBufferEnd(message: Buffer): Buffer {
  const filler = Buffer.alloc(monitorBufferBytes - message.length)
  filler.writeUInt32LE(filler.length)
  return Buffer.concat([filler, message])
}

interface Target {
  /** The program's other source files. */
  readonly linked?: readonly string[]
  /** Inputs that run first: a valid one, and one for each fault that has been found. */
  readonly seeds: readonly (string | Buffer)[]
}

const targets: Readonly<Record<string, Target>> = {
  json: { seeds: [call, '[null, {"n\\u0061me": true}]'] },
  netavark: { seeds: [call, call.replaceAll(':80', `:${2n ** 63n}`)] },
  cni: {
    linked: ['announce.c', 'launcher.c', 'netavark.c'],
    seeds: ['{"cniVersion":"0.4.0"}', '/proc/1/ns/net', '\0\0\0\0\x02{}'],
  },
  relay: {
    linked: ['forwarding-hold.c'],
    seeds: [2, 16_384].map(
      (length) =>
        `POST /IpamDriver.ReleaseAddress HTTP/1.1\r\nContent-Length: ${length}\r\n\r\n${'{}'.padEnd(length)}`,
    ),
  },
  monitor: {
    seeds: [
      route,
      // A length that becomes 0 when it is aligned.
      Buffer.alloc(16, 0xff),
      // A route that is cut off after each of its words.
      ...[16, 20, 24, 28, 32, 36, 40].map((length) => atBufferEnd(route.subarray(0, length))),
      // RTA_TABLE without a value.
      atBufferEnd(Buffer.concat([route.subarray(0, 28), Buffer.from('04000f00', 'hex')])),
    ],
  },
}

for (const [name, { linked = [], seeds }] of Object.entries(targets))
  test(`the parser of ${name} survives ${seconds} s of fuzzing`, async (t) => {
    const corpus = await mkdtemp(join(tmpdir(), 'starling-fuzz-'))
    const program = `${corpus}.fuzzer`
    t.after(() => Promise.all([corpus, program].map((each) => rm(each, { recursive: true }))))
    const sources = [join(import.meta.dirname, `fuzz-${name}.c`), ...linked]
    const flags = [...sanitizerFlags, '-fsanitize=fuzzer', '-I.']
    await run(['clang-14', ...flags, '-o', program, ...sources], { cwd: sourceDirectory })
    for (const [at, seed] of seeds.entries()) await writeFile(join(corpus, `${at}`), seed)

    const options = [`-max_total_time=${seconds}`, `-seed=${randomSeed}`, '-use_value_profile=1']
    // libFuzzer saves a failing input in its working directory, and prints the file's name.
    const { exitCode, stderr } = await runAllowingFailure(
      [program, ...options, '-close_fd_mask=1', '-timeout=60', corpus],
      { cwd: join(sourceDirectory, '../node_modules/.cache'), timeoutMs: (seconds + 120) * 1_000 },
    )
    assert.equal(exitCode, 0, stderr.replace(/^#\d+\t.*\n/gm, ''))
    t.diagnostic(/^#\d+\s+DONE.*/m.exec(stderr)?.[0] ?? assert.fail(stderr))
  })
