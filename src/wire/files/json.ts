/** Parses JSON written by a person, and finds the position of an error, which `JSON.parse` does not always report. */

export type JsonParseResult =
  | { readonly value: unknown }
  /** The position of the syntax error, such as `line 3, column 7`. */
  | { readonly faultAt: string }

export function parseJson(text: string): JsonParseResult {
  try {
    return { value: JSON.parse(text) }
  } catch {
    // Do not use the parser's message: it quotes the input, which may contain secrets.
    const lines = text.slice(0, faultIn(text)).split('\n')
    return { faultAt: `line ${lines.length}, column ${(lines.at(-1)?.length ?? 0) + 1}` }
  }
}

/** Returns the offset of the first unexpected token. */
function faultIn(text: string): number {
  const closers: string[] = []
  let expected: keyof typeof starts = 'value'
  for (let at = 0; ; ) {
    blanks.lastIndex = at
    at += blanks.exec(text)?.[0].length ?? 0
    token.lastIndex = at
    const [found = ''] = token.exec(text) ?? []
    const closer = closers.at(-1)
    const closes: boolean = found !== '' && found === closer && mayClose.has(expected)
    const continues = starts[expected].test(found) && (expected !== 'comma' || closer !== undefined)
    if (!closes && !continues) return at
    if (closes) closers.pop()
    if (found === '{' || found === '[') closers.push(found === '{' ? '}' : ']')
    expected = closes ? 'comma' : after(expected, found, closer)
    at += found.length
  }
}

const blanks = /[ \t\n\r]*/y
const token =
  /[{}[\],:]|"(?:[ !#-[\]-\uffff]|\\(?:["\\/bfnrt]|u[0-9a-fA-F]{4}))*"|-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?|true|false|null/y

const starts = {
  value: /^[^}\],:]/,
  element: /^[^}\],:]/,
  name: /^"/,
  member: /^"/,
  colon: /^:/,
  comma: /^,/,
} as const

/** The states in which a closing bracket is valid: after an opening bracket or a value, but not after a comma. */
const mayClose: ReadonlySet<string> = new Set(['element', 'member', 'comma'])

function after(
  expected: keyof typeof starts,
  found: string,
  closer: string | undefined,
): keyof typeof starts {
  if (found === '{') return 'member'
  if (found === '[') return 'element'
  if (expected === 'name' || expected === 'member') return 'colon'
  if (expected === 'colon') return 'value'
  if (expected === 'comma') return closer === '}' ? 'name' : 'value'
  return 'comma'
}
