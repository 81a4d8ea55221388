/** Tells the operator something on standard error, which leaves Compose's output as it is. */

import { toPrintable } from '../../../core/text/printable.ts'
import { quoteShellWord } from '../../../core/text/shell-word.ts'
import { type Invocation, toWords } from './arguments.ts'

export const printNotice = (text: string): void => console.error(`starling: ${toPrintable(text)}`)

/** Writes another command for the same project. */
export const formatCommand = ({ globals, isCluster }: Invocation, ...words: string[]): string =>
  ['starling', 'compose', ...(isCluster ? ['--cluster'] : []), ...toWords(globals), ...words]
    .map(quoteShellWord)
    .join(' ')
