/** Wraps `--help` output to the terminal's width, or to 80 columns when the output is piped. */

import { Help, type HelpConfiguration } from 'commander'

/**
 * The maximum width of the name column. A longer option or command name gets its own line, to leave room for the
 * descriptions.
 */
const maxNameColumnWidth = 24

export const helpLayout: HelpConfiguration = {
  minWidthToWrap: 10,
  padWidth(command, helper) {
    return Math.min(maxNameColumnWidth, Help.prototype.padWidth.call(this, command, helper))
  },
  formatItem(term, termWidth, description, helper) {
    const format = (shown: string) =>
      Help.prototype.formatItem.call(this, shown, termWidth, description, helper)
    return term.length > termWidth && description ? `  ${term}\n${format('')}` : format(term)
  },
}

/** Wraps text to the help width, starting each line with `prefix`. */
export const wrapHelpParagraph = (text: string, prefix = ''): string =>
  wrapWords(text.split(' '), helpWidth() - prefix.length)
    .map((line) => prefix + line)
    .join('\n')

/**
 * Wraps a command line with backslashes, so that it can be pasted into a shell. Never breaks inside quotes or between a
 * flag and its value.
 */
export function wrapHelpCommandLine(line: string): string {
  if (line.length + 2 <= helpWidth()) return `  ${line}`
  const parts = line.match(/(?:--\S+ (?![-|>]))?(?:'[^']*'|"[^"]*"|\S)+/g) ?? []
  const continuation = ' \\\n    '
  return `  ${wrapWords(parts, helpWidth() - continuation.length).join(continuation)}`
}

const helpWidth = (): number => (process.stdout.isTTY && process.stdout.columns) || 80

function wrapWords(words: readonly string[], width: number): string[] {
  const lines: string[] = []
  for (const word of words) {
    const longer = `${lines.at(-1)} ${word}`
    if (lines.length > 0 && longer.length <= width) lines[lines.length - 1] = longer
    else lines.push(word)
  }
  return lines
}
