/** Takes the invitation from where the operator has put it: an argument, a file, a variable or standard input. */

import { readFile } from 'node:fs/promises'
import { createInterface } from 'node:readline/promises'
import { buffer } from 'node:stream/consumers'
import { isatty } from 'node:tty'
import { extractOption } from '../../config/flags.ts'
import { invitationEnvVarName } from '../../config/names.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { decodeText } from '../../wire/files/text.ts'
import { CommandError } from '../session.ts'

/** `rest` are the other arguments. */
export async function readInvitation(
  args: readonly string[],
): Promise<{ text: string | undefined; rest: string[] }> {
  const { value: word, rest: withoutJoin } = extractOption(args, '--join')
  const { value: file, rest } = extractOption(withoutJoin, '--join-file')
  if (word !== undefined && file !== undefined)
    throw new CommandError('usage', 'give --join or --join-file, not both')
  // Ignoring an invitation without `--join` would start a second cluster. It holds the key, so it is not echoed.
  if (rest.some((arg) => /starling-invitation:|^eyJ/.test(arg)))
    throw new CommandError('usage', 'give the invitation once, after --join')
  if (file !== undefined) return { text: await readInvitationFile(file), rest }
  // An empty word, as from a variable that a script has not set, is no request to wait for input.
  const isBare = word === '' && args.includes('--join') && args[args.indexOf('--join') + 1] !== ''
  if (!isBare) return { text: word ?? process.env[invitationEnvVarName], rest }
  const text = isatty(0) ? await askWithoutEcho() : decodeText(await buffer(process.stdin))
  if (text.trim() !== '') return { text, rest }
  throw new CommandError(
    'usage',
    '--join got no invitation: write it after the flag, or to standard input (docker run needs -i)',
  )
}

const readInvitationFile = (path: string): Promise<string> =>
  readFile(path).then(decodeText, (thrown) => {
    throw new CommandError(
      'usage',
      `cannot read --join-file (${errorCodeOf(thrown)}): name a file with the invitation`,
    )
  })

/** Returns an empty string after Ctrl-C or Ctrl-D. */
async function askWithoutEcho(): Promise<string> {
  // With `terminal`, the terminal stops echoing, and without `output`, readline does not echo either.
  using lines = createInterface({ input: process.stdin, terminal: true })
  process.stderr.write('Paste the invitation, and press Enter: ')
  const { value = '' } = await lines[Symbol.asyncIterator]().next()
  process.stderr.write('\n')
  return value
}
