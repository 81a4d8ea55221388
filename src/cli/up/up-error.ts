/** Ends `starling up` or `down` with one line. */

import type { FailureCode } from '../../core/note.ts'
import { CodedError } from '../../ports/thrown.ts'

export class UpError extends CodedError<FailureCode> {}
