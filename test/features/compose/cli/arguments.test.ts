/** Tests that a command line of Compose keeps its meaning. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseInvocation, toWords } from '../../../../src/features/compose/cli/arguments.ts'

const cases = {
  '-p up -f - -fa.yml -f=b.yml up':
    '--project-name=up --file=- --file=a.yml --file=b.yml | up |  | ',
  'up web -dVt 5 --pull always --scale=db=2 db':
    ' | up | -d -V --timeout=5 --pull=always --scale=db=2 | web db',
  'up -d --dry-run -- web': ' | up | -d --dry-run | web',
  'run --rm -ite A=1 -v /a:/b web sh -c --help':
    ' | run | --rm -i -t --env=A=1 --volume=/a:/b | web sh -c --help',
  'down -v --rmi local': ' | down | -v --rmi=local | ',
}

for (const [line, expected] of Object.entries(cases))
  test(`starling compose ${line}`, () => {
    const { globals, command, options, operands } = parseInvocation(line.split(' '))
    const parts = [toWords(globals), [command], toWords(options), operands]
    assert.equal(parts.map((words) => words.join(' ')).join(' | '), expected)
  })
