/** The self-contained HTML page for reports of simulator runs and chaos runs. */

import { escapeHtml } from './chart.ts'

const violationsMax = 30

/** Renders a complete page. `parts` are inserted as HTML, without escaping. */
export const renderPage = (title: string, parts: readonly string[]): string => `<!doctype html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>${escapeHtml(title)}</title><style>${style}</style></head>
<body><h1>${escapeHtml(title)}</h1>
${parts.join('\n')}
</body></html>
`

/**
 * Renders a run's failed checks as HTML. For each violation, `describe` returns a summary line followed by lines of
 * evidence.
 */
export function renderViolations<T>(
  all: readonly T[],
  describe: (one: T) => readonly string[],
): string {
  if (all.length === 0) return '<p class="verdict good">every checker is content</p>'
  const shown = all.slice(0, violationsMax).map(describe)
  return [
    `<p class="verdict bad">${all.length} violation${all.length === 1 ? '' : 's'}</p>`,
    ...shown.map(([what = '', ...evidence]) => renderDetails(what, evidence, 'open class="bad"')),
    all.length > shown.length ? `<p>and ${all.length - shown.length} more</p>` : '',
  ].join('\n')
}

export const renderDetails = (
  summary: string,
  lines: readonly string[],
  attributes: string,
): string =>
  `<details ${attributes}><summary>${escapeHtml(summary)}</summary><pre>${escapeHtml(lines.join('\n'))}</pre></details>`

/** Renders a table whose first row and first column are headings. */
export function renderTable(
  caption: string,
  rows: readonly (readonly (string | number)[])[],
): string {
  const cell = (text: string, row: number, column: number): string =>
    row > 0 && column > 0
      ? `<td>${text}</td>`
      : `<th scope="${row > 0 ? 'row' : 'col'}">${text}</th>`
  const lines = rows.map(
    (cells, row) =>
      `<tr>${cells.map((each, column) => cell(escapeHtml(`${each}`), row, column)).join('')}</tr>`,
  )
  return `<div class="wide"><table><caption>${caption}</caption>${lines.join('\n')}</table></div>`
}

/** The chart colours, each as a pair for the light and the dark theme. */
const colours = [
  ['#0969da', '#58a6ff'],
  ['#1a7f37', '#3fb950'],
  ['#9a6700', '#d29922'],
  ['#8250df', '#a371f7'],
  ['#cf222e', '#f85149'],
  ['#bc4c00', '#db6d28'],
  ['#0e7490', '#39c5cf'],
  ['#bf3989', '#f778ba'],
  ['#6e7781', '#8b949e'],
]

const style = `
:root { color-scheme: light dark; --ink: light-dark(#1b1f24, #e6edf3); --paper: light-dark(#fff, #0d1117) }
:root { --faint: light-dark(#d8dee4, #30363d); --good: light-dark(#1a7f37, #3fb950); --bad: light-dark(#cf222e, #f85149) }
${colours.map((pair, index) => `.c${index} { color: light-dark(${pair}) }`).join('\n')}
body { max-width: 900px; margin: 2rem auto; padding: 0 1rem; font: 15px/1.5 system-ui, sans-serif; color: var(--ink); background: var(--paper) }
h1 { font-size: 1.5rem } h2 { font-size: 1.2rem; margin-top: 2rem } .verdict { font-size: 1.2rem; font-weight: 600 }
dl { display: grid; grid-template-columns: max-content 1fr; gap: .2rem 1rem } dt { opacity: .75 } dd { margin: 0; overflow-wrap: anywhere }
figure { margin: 1rem 0; overflow-x: auto } svg { width: 100%; min-width: 640px; height: auto } pre { overflow-x: auto; font-size: 13px } .wide { overflow-x: auto }
table { border-collapse: collapse } caption { text-align: left; opacity: .75 } td, th { padding: .15rem .6rem; border: 1px solid var(--faint); text-align: right } th { font-weight: 600 }
polyline { fill: none; stroke: currentColor; stroke-width: 2 } .grid { stroke: var(--faint) } .tick { fill: var(--ink); font-size: 12px; opacity: .75 }
.key { margin-left: 1rem; white-space: nowrap } .key::before { content: ''; display: inline-block; width: 1.2em; height: 3px; margin-right: .4em; vertical-align: middle; background: currentColor }
rect { fill: currentColor } .band { opacity: .16 } .lane { opacity: .75 }
.mark line { stroke: var(--bad); stroke-width: 6; opacity: 0 } .mark:hover line { opacity: .25 } .mark path { fill: var(--bad) }
.good { color: var(--good) } .bad { color: var(--bad) } pre { color: var(--ink) }`
