/** Tests the agent's log, and that it never grows without limit. */

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { closeSync, mkdtempSync, openSync, readFileSync, readSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, test } from 'node:test'
import { createLogger, type Log, type LogOptions } from '../../../src/adapters/telemetry/log.ts'
import { createLogNoteBroadcaster } from '../../../src/adapters/telemetry/log-note-broadcaster.ts'
import type { NodeId } from '../../../src/core/records/record.ts'
import type { LogNote } from '../../../src/core/vocabulary/note.ts'
import type { Clock } from '../../../src/ports/clock.ts'
import { messageCatalogue } from '../../all-features.ts'

let directory = ''
let fd = 0
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'starling-log-'))
  fd = openSync(join(directory, 'log'), 'a')
})
afterEach(() => {
  closeSync(fd)
  rmSync(directory, { recursive: true })
})

/** A clock that moves only when a test steps it. */
function steppedClock(): Clock & { step(ms: number): void; readonly timers: number } {
  let now = 0
  const timers = new Set<{ at: number; callback: () => void }>()
  return {
    now: () => now,
    schedule: (at, callback) => {
      const timer = { at, callback }
      timers.add(timer)
      return () => timers.delete(timer)
    },
    step: (ms) => {
      now += ms
      for (const timer of [...timers]) {
        if (timer.at <= now && timers.delete(timer)) timer.callback()
      }
    },
    get timers() {
      return timers.size
    },
  }
}

const clock = steppedClock()
const log = (options: Partial<LogOptions> = {}): Log =>
  createLogger({
    level: 'info',
    format: 'json',
    clock: steppedClock(),
    describe: messageCatalogue.describe,
    fd,
    ...options,
  })

const written = (): string => readFileSync(join(directory, 'log'), 'utf8')
const lines = (): Record<string, unknown>[] =>
  written()
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => JSON.parse(line) as Record<string, unknown>)

const node = '12D3KooWA' as NodeId
const joined: LogNote = { code: 'node-joined', node, name: 'b' }
const drifted = (index: number): LogNote => ({
  code: 'route-drifted',
  prefix: `10.0.${index}.0/24`,
  by: 'removed',
  more: 0,
})

describe('the log', () => {
  test('writes an event as one JSON line with its message, code and facts', () => {
    log().note(drifted(1))
    const [{ time, ...line } = {}] = lines()
    assert.match(String(time), /^\d{4}-\d\d-\d\dT[0-9:.]+Z$/)
    assert.deepEqual(line, {
      level: 'warn',
      code: 'route-drifted',
      prefix: '10.0.1.0/24',
      by: 'removed',
      more: 0,
      mend: 'find what writes to the route table: ip monitor route',
      msg: 'another process removed route 10.0.1.0/24: put back',
    })
  })

  test('leaves out the advice if nothing is wrong, and everything below its level', () => {
    log().note(joined)
    assert.ok(!('mend' in (lines()[0] ?? {})))
    log({ level: 'error' }).note(joined)
    assert.equal(lines().length, 1)
  })

  test("writes the daemon's own messages with their facts", () => {
    log().error('cannot start', { code: 'already-running' })
    assert.deepEqual(
      lines().map(({ level, msg, code }) => [level, msg, code]),
      [['error', 'cannot start', 'already-running']],
    )
  })

  test('writes for people if told to, and JSON if auto finds no terminal', () => {
    log({ format: 'pretty' }).note({ code: 'node-joined', node, name: 'b\u001b[2J' })
    assert.match(written(), /INFO.*node b\?\[2J joined\n$/)
    const before = written().length
    log({ format: 'auto' }).note(joined)
    assert.match(written().slice(before), /^\{"level":"info"/)
  })

  test('loses lines but no time if nobody reads its pipe, and later says how many', () => {
    const path = join(directory, 'pipe')
    execFileSync('mkfifo', [path])
    const pipe = openSync(path, 'r+')
    const out = log({ fd: pipe })
    for (let line = 0; line < 5_000; line += 1) out.info(`line ${line}`)
    const { droppedLineCount } = out
    assert.ok(droppedLineCount > 3_000 && droppedLineCount < 5_000)
    const bytes = Buffer.alloc(1_000_000)
    const read = () => bytes.toString('utf8', 0, readSync(pipe, bytes))
    const first = read()
    out.info('again')
    const output = `${first}${read()}`
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line) as { msg: string; lost?: number })
    assert.deepEqual(
      output.slice(-2).map((line) => [line.msg, line.lost]),
      [
        ['again', undefined],
        [`${droppedLineCount} lines were lost: nobody read the log`, droppedLineCount],
      ],
    )
    assert.equal(output.length, 5_000 - droppedLineCount + 2, 'no line is cut')
    closeSync(pipe)
  })

  test('loses lines but no time if nobody reads its socket, like that of a hung journal', () => {
    const deaf = spawn('sleep', ['60'], { stdio: ['pipe', 'ignore', 'ignore'] })
    const { fd: socket } = (deaf.stdin as unknown as { _handle: { fd: number } })._handle
    const out = log({ fd: socket })
    for (let line = 0; line < 20_000; line += 1) out.info(`line ${line}`)
    assert.ok(out.droppedLineCount > 0 && out.droppedLineCount < 20_000)
    deaf.kill()
  })

  test('survives the loss of its reader', () => {
    const broken = openSync('/dev/full', 'w')
    log({ fd: broken }).note(joined)
    closeSync(broken)
  })
})

describe('a burst', () => {
  test('about one subject is five lines, and a summary at the end', () => {
    const own = steppedClock()
    const telemetry = log({ clock: own })
    for (let index = 0; index < 1_000; index += 1) telemetry.note(drifted(1))
    assert.equal(lines().length, 5)
    own.step(10_000)
    assert.deepEqual(
      lines()
        .slice(5)
        .map(({ msg, level, suppressed }) => [msg, level, suppressed]),
      [['995 more of route-drifted in 10 s', 'warn', 995]],
    )
    assert.equal(own.timers, 0)
    telemetry.note(drifted(1))
    assert.equal(lines().length, 7, 'afterwards it is logged again')
  })

  test('about many subjects is limited too, and does not silence other events', () => {
    const telemetry = log()
    for (let index = 0; index < 10_000; index += 1) telemetry.note(drifted(index))
    assert.equal(lines().length, 50)
    telemetry.note(joined)
    assert.equal(lines().length, 51)
  })

  test('is summarised on close', () => {
    const telemetry = log()
    for (let index = 0; index < 7; index += 1) telemetry.note(joined)
    telemetry.close()
    assert.equal(lines().at(-1)?.suppressed, 2)
  })

  test('below the limits needs no timer', () => {
    const telemetry = log({ clock })
    for (let index = 0; index < 5; index += 1) telemetry.note(joined)
    assert.equal(clock.timers, 0)
  })
})

describe('the fan-out', () => {
  test('passes each event to every sink and watcher, until they stop', () => {
    const received: string[] = []
    const out = createLogNoteBroadcaster(
      [{ note: ({ code }) => received.push(`log ${code}`) }],
      (thrown) => {
        throw thrown
      },
    )
    const listener = ({ code }: LogNote): void => {
      received.push(`watch ${code}`)
    }
    const stop = out.watch(listener)
    out.watch(listener)
    out.note(joined)
    stop()
    out.note(joined)
    assert.deepEqual(received, [
      'log node-joined',
      'watch node-joined',
      'watch node-joined',
      'log node-joined',
      'watch node-joined',
    ])
  })

  test('continues if one listener throws', () => {
    const lost: unknown[] = []
    const received: string[] = []
    const out = createLogNoteBroadcaster([], (thrown) => lost.push(thrown))
    out.watch(() => {
      throw new Error('broken')
    })
    out.watch(({ code }) => received.push(code))
    out.note(joined)
    assert.deepEqual([lost.length, received], [1, ['node-joined']])
  })
})
