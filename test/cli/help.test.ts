/** Tests help for commands and codes, and what `starling` alone prints. */

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { after, before, describe, mock, test } from 'node:test'
import { createProgram } from '../../src/cli/cli.ts'
import { buildCompletionGrammar } from '../../src/cli/completion/grammar.ts'
import { parseExamples } from '../../src/cli/examples.ts'
import { loadFeatureCommands } from '../../src/cli/feature.ts'
import { allMessageCodes, helpCommand } from '../../src/cli/help.ts'
import { addSettingsHelp } from '../../src/cli/settings-help.ts'
import { flagNameOf } from '../../src/config/names.ts'
import { features } from '../../src/features/features.ts'
import { isProblemDefinition } from '../../src/messages/catalogue.ts'
import { failures, messageCatalogue, messages, settingsSchema } from '../all-features.ts'
import { anchorsIn } from '../docs/markdown.ts'
import { leafCommands, subcommandThatWouldRun } from './command-line.ts'
import { type FakeAgent, startFakeAgent } from './fake-agent.ts'
import { runCliProcess } from './run.ts'

const program = await createProgram(features)
const examples = parseExamples(await loadFeatureCommands(features))

describe('the examples in the help of commands', () => {
  test('exist for every command, and for no other', () => {
    const names = [...leafCommands(program)].map(([name]) => name)
    assert.deepEqual(
      [...examples.keys()].sort(),
      names
        .filter(
          (name) => !['check-upgrade', 'complete', 'limit-forwarding', 'migrate'].includes(name),
        )
        .sort(),
    )
  })

  test('are valid command lines', async () => {
    for (const [name, own] of examples)
      for (const { commandLine } of own)
        assert.equal(await subcommandThatWouldRun(commandLine), name, commandLine)
  })

  test("appear in the command's help, and the first of each in that of its group", async () => {
    const [command, group] = await Promise.all([
      runCliProcess(['ip', 'release', '--help']),
      runCliProcess(['help', 'ip']),
    ])
    for (const { out } of [command, group]) {
      assert.match(
        out,
        /\nExamples:\n(.*\n)* {2}# All addresses of vm1:\n {2}starling ip release vm1\n/,
      )
    }
    assert.match(group.out, /\n {2}starling ip adopt\n/)
  })
})

describe('the help of commands', async () => {
  const described = await createProgram(features)
  addSettingsHelp(described, settingsSchema)
  const texts = new Map(
    [['', described] as const, ...leafCommands(described)].map(([name, command]) => {
      let text = ''
      const writeOut = (part: string) => {
        text += part
      }
      command.configureOutput({ writeOut }).outputHelp()
      return [name, text]
    }),
  )

  test('fits 80 columns in a pipe', () => {
    const lines = [...texts.values()].flatMap((text) => text.split('\n'))
    assert.deepEqual(
      lines.filter((line) => line.length > 80),
      [],
    )
  })

  test('shows a dozen options at most, except that of the agent, which shows every setting', () => {
    for (const [name, text] of texts) {
      const flags: string[] = text.match(/(?<=^ {2})--[a-z-]+/gm) ?? []
      if (name !== 'agent') assert.ok(flags.length <= 12, name)
      else
        assert.deepEqual(
          settingsSchema.keys.map(flagNameOf).filter((flag) => !flags.includes(flag)),
          [],
        )
    }
    assert.match(texts.get('up') ?? '', /--encrypt.*starling agent --help/s)
  })

  test('hides no setting from completion', () => {
    const down = buildCompletionGrammar(described, []).subcommands.find(
      ({ path }) => path[0] === 'down',
    )
    assert.ok(down?.flags.some(({ names }) => names.includes('--tombstone-ms')))
  })

  test('breaks long examples so that a shell reads the same words', () => {
    for (const [name, own] of examples) {
      const joined = texts.get(name)?.replace(/\\\n +/g, '') ?? ''
      for (const { commandLine } of own)
        assert.ok(joined.includes(`  ${commandLine}\n`), commandLine)
    }
  })
})

describe('starling help CODE', () => {
  test('says what every code means and what to do', () => {
    for (const name of allMessageCodes(messageCatalogue)) {
      const text = helpOf(name)
      for (const { meaning } of [messages.get(name), failures.get(name)].filter(
        (each) => each !== undefined,
      ))
        assert.ok(text.replace(/\s+/g, ' ').includes(meaning.replace(/\]\([^)]+\)|\[/g, '')), name)
    }
  })

  test('says for every problem what to do, and how to find its cause', () => {
    for (const [name, definition] of messages) {
      if (!isProblemDefinition(definition)) continue
      assert.match(helpOf(name), /^ +-> \S.*\n(.*\n)*Check: \S/m, name)
    }
  })

  test('links to the heading of a code, if it has one', async () => {
    const anchors = anchorsIn(
      await readFile(new URL('../../docs/reference/codes.md', import.meta.url), 'utf8'),
    )
    for (const name of allMessageCodes(messageCatalogue)) {
      const [, anchor] = /docs\/reference\/codes\.md#(\S+)/.exec(helpOf(name)) ?? []
      assert.equal(anchor, anchors.has(name) ? name : undefined, name)
    }
  })

  test('suggests the nearest code or command for an unknown one', async () => {
    assert.deepEqual(await runCliProcess(['help', 'route-aleins']), {
      code: 2,
      out: '',
      err: 'starling: there is no command and no code route-aleins\n(Did you mean route-alien?)\n',
    })
  })
})

describe('starling alone', () => {
  let agent: FakeAgent
  before(async () => {
    agent = await startFakeAgent()
  })
  after(() => agent.stop())

  test('says how to start an agent, or what to look at if one runs', async () => {
    const [without, beside] = await Promise.all(
      ['/nowhere/starling.sock', agent.socket].map((socket) =>
        runCliProcess([], { STARLING_SOCKET: socket }),
      ),
    )
    assert.match(without?.out ?? '', /^ {2}starling up --join /m)
    assert.match(beside?.out ?? '', /^ {2}starling status /m)
    assert.doesNotMatch(beside?.out ?? '', /starling up/)
    for (const outcome of [without, beside]) {
      assert.deepEqual([outcome?.code, outcome?.err], [0, ''])
      const lines = outcome?.out.split('\n') ?? []
      assert.ok(lines.length <= 12 && lines.every((line) => line.length <= 100))
    }
  })
})

function helpOf(name: string): string {
  const log = mock.method(console, 'log', () => undefined)
  try {
    assert.equal(helpCommand({ program, features }, [name]), 0)
    return log.mock.calls.map(({ arguments: words }) => words.join(' ')).join('\n')
  } finally {
    log.mock.restore()
  }
}
