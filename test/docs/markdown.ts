/** Finds commands, scripts and links in Markdown. */

/**
 * Finds the starling commands in a Markdown text. `inCodeBlocks` holds those in code blocks, including within
 * pipelines. `inInlineCode` holds those in inline code.
 */
export function commandsIn(text: string): {
  readonly inCodeBlocks: readonly string[]
  readonly inInlineCode: readonly string[]
} {
  const { code, prose } = splitCodeAndProse(text)
  const typed = code
    .replace(/\\\n\s*/g, '')
    .split('\n')
    .flatMap((line) => line.split(/ (?:\||&&|\|\|) |\$\(/))
    .map((part) => part.trim().replace(/^(?:\w*[$#] )?(?:sudo )?/, ''))
  // Unescape pipes, which Markdown tables write with a backslash.
  const quoted = codeSpansIn(prose).map((span) => span.replace(/\s+/g, ' ').replaceAll('\\|', '|'))
  // Skip lines with an upper-case placeholder for the subcommand, such as `starling COMMAND`.
  const isCommand = (line: string): boolean => /^starling (?![A-Z]+\b)\S/.test(line)
  return { inCodeBlocks: typed.filter(isCommand), inInlineCode: quoted.filter(isCommand) }
}

/** Returns the names after `npm run`. */
export const npmScriptsIn = (text: string): readonly string[] =>
  [...text.matchAll(/\bnpm run (?:--?\S+ )*([a-z][\w:-]*)/g)].map(([, name = '']) => name)

/** Returns link targets within the repository. */
export const linksIn = (text: string): readonly string[] =>
  [
    ...splitCodeAndProse(text)
      .prose.replace(/`[^`]*`/g, '')
      .matchAll(/\]\(([^)\s]+)\)|\b(?:src|href)="([^"]+)"/g),
  ]
    .map(([, link, attribute]) => link ?? attribute ?? '')
    .filter((link) => !/^[a-z]+:/.test(link))

/** Returns a page's explicit anchors, and those that GitHub gives to its headings. Repeated headings get a number. */
export function anchorsIn(text: string): ReadonlySet<string> {
  const anchors = new Set([...text.matchAll(/<a id="([^"]+)">/g)].map(([, id = '']) => id))
  for (const [, heading = ''] of splitCodeAndProse(text).prose.matchAll(
    /^#{1,6} +(.+?)(?: +#+)?$/gm,
  )) {
    const anchor = heading
      .replace(/\[([^\]]*)\]\([^)]*\)/g, '$1')
      .toLowerCase()
      .replace(/[^\p{L}\p{M}\p{N}\p{Pc} -]/gu, '')
      .replaceAll(' ', '-')
    let unique = anchor
    for (let count = 1; anchors.has(unique); count += 1) unique = `${anchor}-${count}`
    anchors.add(unique)
  }
  return anchors
}

const codeSpansIn = (prose: string): readonly string[] =>
  [...prose.matchAll(/`([^`]+)`/g)].map(([, span = '']) => span)

/** Splits Markdown into code and prose. A code block is fenced, or indented by four spaces after an empty line. */
function splitCodeAndProse(text: string): { readonly code: string; readonly prose: string } {
  const code: string[] = []
  const prose: string[] = []
  let isFenced = false
  let isIndented = false
  let isAfterEmpty = true
  for (const line of text.split('\n')) {
    const isEmpty = line.trim() === ''
    if (/^ *(?:```|~~~)/.test(line)) isFenced = !isFenced
    else if (isFenced) code.push(line)
    else {
      isIndented = / {4}/.test(line.slice(0, 4)) && (isIndented || isAfterEmpty)
      if (isIndented) code.push(line)
      else prose.push(line)
    }
    isAfterEmpty = isEmpty
  }
  return { code: code.join('\n'), prose: prose.join('\n') }
}
