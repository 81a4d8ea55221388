/** Formats the doctor's findings by group. The verdict comes last, where it stays on the screen. */

import { type Column, paint, table, wrap } from '../layout.ts'
import type { GatewayProbe, Line, Reachability, Verdict } from './check.ts'
import { groups, verdictOf } from './checks.ts'

export function reportText(
  lines: readonly Line[],
  reachability: Reachability | undefined,
): string[] {
  const printed = groups.flatMap((group) => {
    const own = lines.filter((line) => line.group === group)
    return own.length === 0 ? [] : [paint('bold', group), ...own.flatMap(lineText), '']
  })
  return [...printed, ...reachabilityText(reachability), ...verdictText(lines)]
}

const colours: Readonly<Record<Verdict, 'green' | 'yellow' | 'red' | 'cyan'>> = {
  ok: 'green',
  warn: 'yellow',
  fail: 'red',
  unknown: 'cyan',
}

const codeWidth = 20
const margin = ' '.repeat(2 + 8 + 1 + codeWidth + 1)

function lineText({ verdict, code, message, mend: fix }: Line): string[] {
  const head = `  ${paint(colours[verdict], verdict.padEnd(8))} ${paint('dim', code.padEnd(codeWidth))} `
  return [...wrap(head, message), ...(fix === '' ? [] : wrap(`${margin}-> `, fix))]
}

function reachabilityText(reachability: Reachability | undefined): string[] {
  if (!reachability || reachability.probed.length === 0) return []
  const worst = [...reachability.probed].sort((a, b) => gravity(b) - gravity(a))
  const more = worst.length - shownMax
  return [
    paint('bold', `from ${reachability.from.join(' and ')} to other gateways`),
    ...table(worst.slice(0, shownMax), probeColumns).map((line) => `  ${line}`),
    ...(more > 0 ? [`  and ${more} more: starling doctor --json shows all`] : []),
    '',
  ]
}

const shownMax = 16

/** A sort key: failed probes rank highest, followed by the slowest responses. */
const gravity = ({ outcome, ms }: GatewayProbe): number =>
  outcome === 'answered' || outcome === 'refused' ? ms : 1_000_000

const probeColumns: readonly Column<GatewayProbe>[] = [
  { title: 'NODE', text: ({ name }) => name, shorten: { to: 12, keep: 'start' } },
  { title: 'GATEWAY', text: ({ gateway }) => gateway },
  { title: 'ANSWER', text: ({ outcome }) => outcome },
  {
    title: 'AFTER',
    text: ({ ms, outcome }) => (outcome === 'silent' ? '-' : `${ms.toFixed(1)} ms`),
  },
]

function verdictText(lines: readonly Line[]): string[] {
  const verdict = verdictOf(lines)
  const count = (each: Verdict): number => lines.filter((line) => line.verdict === each).length
  const counts = (['fail', 'warn', 'unknown', 'ok'] as const)
    .filter((each) => count(each) > 0)
    .map((each) => `${count(each)} ${each}`)
    .join(', ')
  return wrap(`${paint(['bold', colours[verdict]], words[verdict])}  `, counts)
}

const words: Readonly<Record<Verdict, string>> = {
  ok: 'OK',
  warn: 'OK, WITH WARNINGS',
  fail: 'SOMETHING FAILS',
  unknown: 'OK, AS FAR AS IS KNOWN',
}
