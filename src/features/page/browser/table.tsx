/** A table that shows only its first rows until the user expands it. */

import { useSignal } from '@preact/signals'
import type { ComponentChildren } from 'preact'
import { formatWithThousandsSeparators } from './format.ts'

export interface WebPageTableColumn<R> {
  readonly title: string
  readonly cell: (row: R) => ComponentChildren
  /** A CSS class: `mono` for addresses and similar values, or `name`. */
  readonly class?: string
}

export function Table<R>({
  label,
  rows,
  total = rows.length,
  columns,
  keyOf,
  emptyMessage,
  importantRowCount = rows.length,
}: {
  readonly label: string
  readonly rows: readonly R[]
  /** The total number of rows, if the agent sent only some of them. */
  readonly total?: number
  readonly columns: readonly WebPageTableColumn<R>[]
  readonly keyOf: (row: R) => string
  readonly emptyMessage: string
  /** How many leading rows are important. The rest are hidden until the viewer expands the table. */
  readonly importantRowCount?: number
}) {
  const isExpanded = useSignal(false)
  if (rows.length === 0) return <p class="hint">{emptyMessage}</p>
  const collapsedRowCount = Math.min(importantRowCount, maxCollapsedRows)
  const visible = isExpanded.value ? rows : rows.slice(0, collapsedRowCount)
  return (
    <>
      <div
        class="scroll"
        role="group"
        tabIndex={0}
        aria-label={label}
        hidden={visible.length === 0}
      >
        <table>
          <caption class="unseen">{label}</caption>
          <thead>
            <tr>
              {columns.map(({ title, class: name }) => (
                <th key={title} scope="col" class={name}>
                  {title}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {visible.map((row) => (
              <tr key={keyOf(row)}>
                {columns.map(({ title, cell, class: name }) => (
                  <td key={title} class={name} data-title={title}>
                    <div>{cell(row)}</div>
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {rows.length > collapsedRowCount && (
        <button
          type="button"
          aria-pressed={isExpanded.value}
          onClick={() => {
            isExpanded.value = !isExpanded.value
          }}
        >
          {isExpanded.value
            ? 'Show fewer'
            : `Show all ${formatWithThousandsSeparators(rows.length)}`}
        </button>
      )}
      {total > rows.length && (
        <p class="hint">
          {formatWithThousandsSeparators(total - rows.length)} more are not sent to this page: the
          command line has them.
        </p>
      )}
    </>
  )
}

const maxCollapsedRows = 12
