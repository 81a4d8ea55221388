/** Parses JSON written by a person, and finds the position of an error, which `JSON.parse` does not always report. */

export type JsonParseResult =
  | { readonly value: unknown }
  /** The position of the syntax error, such as `line 3, column 7`. */
  | { readonly errorPosition: string }

export function parseJson(text: string): JsonParseResult {
  try {
    return { value: JSON.parse(text) }
  } catch {
    // Do not use the parser's message: it quotes the input, which may contain secrets.
    const lines = text.slice(0, findErrorOffset(text)).split('\n')
    return { errorPosition: `line ${lines.length}, column ${(lines.at(-1)?.length ?? 0) + 1}` }
  }
}

/** Returns the offset of the first unexpected token. */
function findErrorOffset(text: string): number {
  const closers: string[] = []
  let expected: keyof typeof tokenStartByState = 'value'
  for (let at = 0; ; ) {
    whitespacePattern.lastIndex = at
    at += whitespacePattern.exec(text)?.[0].length ?? 0
    tokenPattern.lastIndex = at
    const [found = ''] = tokenPattern.exec(text) ?? []
    const closer = closers.at(-1)
    const closes: boolean = found !== '' && found === closer && closableStates.has(expected)
    const continues =
      tokenStartByState[expected].test(found) && (expected !== 'comma' || closer !== undefined)
    if (!closes && !continues) return at
    if (closes) closers.pop()
    if (found === '{' || found === '[') closers.push(found === '{' ? '}' : ']')
    expected = closes ? 'comma' : nextState(expected, found, closer)
    at += found.length
  }
}

const whitespacePattern = /[ \t\n\r]*/y
const tokenPattern =
  /[{}[\],:]|"(?:[ !#-[\]-\uffff]|\\(?:["\\/bfnrt]|u[0-9a-fA-F]{4}))*"|-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?|true|false|null/y

const tokenStartByState = {
  value: /^[^}\],:]/,
  element: /^[^}\],:]/,
  name: /^"/,
  member: /^"/,
  colon: /^:/,
  comma: /^,/,
} as const

/** The states in which a closing bracket is valid: after an opening bracket or a value, but not after a comma. */
const closableStates: ReadonlySet<string> = new Set(['element', 'member', 'comma'])

function nextState(
  expected: keyof typeof tokenStartByState,
  found: string,
  closer: string | undefined,
): keyof typeof tokenStartByState {
  if (found === '{') return 'member'
  if (found === '[') return 'element'
  if (expected === 'name' || expected === 'member') return 'colon'
  if (expected === 'colon') return 'value'
  if (expected === 'comma') return closer === '}' ? 'name' : 'value'
  return 'comma'
}
