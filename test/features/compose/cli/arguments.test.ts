/** Tests that a command line of Compose keeps its meaning. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  hasFlag,
  parseInvocation,
  servicesNamedIn,
  toWords,
} from '../../../../src/features/compose/cli/arguments.ts'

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

const servicesByLine = {
  'logs -f -n 5 --since 1h db web': 'db web',
  'exec -u root -w /tmp db psql -h web': 'db',
  'cp --index 2 ./a:b db:/tmp': 'db',
  'kill -s HUP db': 'db',
  'rm -s db': 'db',
  'port --protocol udp db 53': 'db',
  'scale db=2 web=0': 'db web',
  'up -- -a': '-a',
}

for (const [line, expected] of Object.entries(servicesByLine))
  test(`starling compose ${line} names ${expected}`, () =>
    assert.equal(servicesNamedIn(parseInvocation(line.split(' '))).join(' '), expected))

test('the last spelling of a flag counts, and an option may lack its value', () => {
  assert.ok(!hasFlag(parseInvocation(['up', '-d', '--detach=false']).options, 'detach', 'd'))
  assert.deepEqual(
    [
      ['up', '-dt'],
      ['up', '-dt', '5'],
    ].map((words) => parseInvocation(words).isCutShort),
    [true, false],
  )
})
