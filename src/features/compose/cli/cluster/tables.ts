/** Prints what runs where, and what a command would do. */

import { formatTable } from '../../../../cli/layout.ts'
import { compareStrings } from '../../../../core/text/compare-strings.ts'
import type { ServicePlacement } from '../../core/plan/placement.ts'
import type { Step } from '../../core/plan/rollout.ts'
import {
  composeLabelOf,
  listContainers,
  projectFilterOf,
  serviceOf,
} from '../../list-containers.ts'
import type { Host } from '../host.ts'
import type { ClusterHosts } from './cluster-hosts.ts'

const columns = ['project', 'service', 'host', 'name', 'image', 'state', 'health', 'file'] as const
export type Row = Readonly<Partial<Record<(typeof columns)[number], string>>>

/** Without a name, it lists the containers of all projects. */
export async function listRows({ engine, name }: Host, project: string): Promise<Row[]> {
  const containers = await listContainers(engine, projectFilterOf(project, 'oneoff=False'))
  return containers.map((each) => ({
    ...(project ? {} : { project: composeLabelOf(each, 'project') ?? '' }),
    service: serviceOf(each),
    host: name,
    name: each.Names[0]?.slice(1) ?? '',
    image: each.Image?.replace(/^sha256:(.{12}).*/, '$1') ?? '',
    state: [each.State, ...(/\(\d+\)/.exec(each.Status) ?? [])].join(' '),
    health: /(\w*healthy|starting)\)/.exec(each.Status)?.[1] ?? '',
  }))
}

export function printContainers(rows: readonly Row[], format = 'table'): void {
  const keyOf = (row: Row) => columns.map((key) => row[key]).join('\0')
  const sorted = rows.toSorted((a, b) => compareStrings(keyOf(a), keyOf(b)))
  const isShown = (key: string) => !/project|file/.test(key) || rows.some((row) => key in row)
  if (format === 'json') for (const row of sorted) console.log(JSON.stringify(row))
  else printRows(sorted, columns.filter(isShown))
}

export function printPlan(
  rounds: readonly Step[][],
  leaving: readonly ServicePlacement[],
  hosts: ClusterHosts,
): void {
  const starts = rounds.flatMap((round, at) =>
    round.map(({ node, services, waitsFor }) => {
      const awaited = waitsFor.map((each) => `${each.service} on ${hosts.nameOf(each.node)}`)
      const after = [...new Set(awaited)].join(', ')
      return {
        step: `${at + 1}`,
        host: hosts.nameOf(node),
        action: `up ${services.join(' ')}`,
        after,
      }
    }),
  )
  const step = '-'
  const removals = leaving.map((each) => ({
    step,
    host: each.nodeName,
    action: `remove ${each.service}`,
  }))
  printRows([...starts, ...removals], ['step', 'host', 'action', 'after'])
}

function printRows(
  rows: readonly Readonly<Record<string, string>>[],
  keys: readonly string[],
): void {
  const all = keys.map((key) => ({
    title: key.toUpperCase(),
    text: (row: (typeof rows)[number]) => row[key] || '-',
  }))
  console.log(formatTable(rows, all).join('\n'))
}
