/** Formats the doctor's findings by group. The verdict comes last, where it stays on the screen. */

import { colourize, formatTable, type TableColumn, wrapFix, wrapText } from '../layout.ts'
import type { CheckVerdict, GatewayProbe, GatewayReachability, ReportLine } from './check.ts'
import { allCheckGroups, worstVerdict } from './checks.ts'

export function formatReport(
  lines: readonly ReportLine[],
  reachability: GatewayReachability | undefined,
): string[] {
  const printed = allCheckGroups.flatMap((group) => {
    const own = lines.filter((line) => line.group === group)
    return own.length === 0 ? [] : [colourize('bold', group), ...own.flatMap(formatReportLine), '']
  })
  return [...printed, ...reachabilityText(reachability), ...verdictText(lines)]
}

const colours: Readonly<Record<CheckVerdict, 'green' | 'yellow' | 'red' | 'cyan'>> = {
  ok: 'green',
  warn: 'yellow',
  fail: 'red',
  unknown: 'cyan',
}

const codeWidth = 20
const margin = ' '.repeat(2 + 8 + 1 + codeWidth + 1)

function formatReportLine({ verdict, code, message, mend: fix }: ReportLine): string[] {
  const head = `  ${colourize(colours[verdict], verdict.padEnd(8))} ${colourize('dim', code.padEnd(codeWidth))} `
  return [...wrapText(head, message), ...(fix === '' ? [] : wrapFix(`${margin}-> `, fix))]
}

function reachabilityText(reachability: GatewayReachability | undefined): string[] {
  if (!reachability || reachability.probed.length === 0) return []
  const worst = [...reachability.probed].sort((a, b) => severityOf(b) - severityOf(a))
  const more = worst.length - maxProbesShown
  return [
    colourize('bold', `from ${reachability.sourceAddresses.join(' and ')} to other gateways`),
    ...formatTable(worst.slice(0, maxProbesShown), probeColumns).map((line) => `  ${line}`),
    ...(more > 0 ? [`  and ${more} more: starling doctor --json shows all`] : []),
    '',
  ]
}

const maxProbesShown = 16

/** A sort key: failed probes rank highest, followed by the slowest responses. */
const severityOf = ({ outcome, ms }: GatewayProbe): number =>
  outcome === 'answered' || outcome === 'refused' ? ms : 1_000_000

const probeColumns: readonly TableColumn<GatewayProbe>[] = [
  { title: 'NODE', text: ({ name }) => name, shorten: { to: 12, keep: 'start' } },
  { title: 'GATEWAY', text: ({ gateway }) => gateway },
  { title: 'ANSWER', text: ({ outcome }) => outcome },
  {
    title: 'AFTER',
    text: ({ ms, outcome }) => (outcome === 'silent' ? '-' : `${ms.toFixed(1)} ms`),
  },
]

function verdictText(lines: readonly ReportLine[]): string[] {
  const verdict = worstVerdict(lines)
  const count = (each: CheckVerdict): number => lines.filter((line) => line.verdict === each).length
  const counts = (['fail', 'warn', 'unknown', 'ok'] as const)
    .filter((each) => count(each) > 0)
    .map((each) => `${count(each)} ${each}`)
    .join(', ')
  return wrapText(`${colourize(['bold', colours[verdict]], verdictHeadlines[verdict])}  `, counts)
}

const verdictHeadlines: Readonly<Record<CheckVerdict, string>> = {
  ok: 'OK',
  warn: 'OK, WITH WARNINGS',
  fail: 'SOMETHING FAILS',
  unknown: 'OK, AS FAR AS IS KNOWN',
}
