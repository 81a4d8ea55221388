#!/usr/bin/env -S MALLOC_ARENA_MAX=1 MALLOC_TOP_PAD_=65536 node --max-semi-space-size=1 --v8-pool-size=1
/**
 * Replaces `starling.ts` in a lab to profile its CPU use. SIGUSR2 writes the profile into `BENCH_PROFILES`, and the
 * next one starts another. `BENCH_PROGRAM` selects a program other than the sources, such as dist's.
 */

import { writeFileSync } from 'node:fs'
import { Session } from 'node:inspector'
import { join } from 'node:path'

const { BENCH_PROFILES: directory = '/tmp', BENCH_PROGRAM: program } = process.env
const name = process.argv[process.argv.indexOf('--name') + 1] ?? process.pid

const session = new Session()
session.connect()
session.post('Profiler.enable')
session.post('Profiler.setSamplingInterval', { interval: 200 })
let running = false
const toggle = () => {
  if (running) {
    running = false
    session.post('Profiler.stop', (error, result) => {
      if (error) throw error
      writeFileSync(
        join(directory, `${name}-${Date.now()}.cpuprofile`),
        JSON.stringify(result.profile),
      )
    })
  } else {
    running = true
    session.post('Profiler.start')
  }
}
// Profiles from the first instruction. Each SIGUSR2 ends a profile or starts the next.
toggle()
process.on('SIGUSR2', toggle)

await import(program ?? '../src/starling.ts')
