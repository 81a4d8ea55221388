/** Keeps sending HTTP requests from a lab host, and collects the results. */

import type { LabHost } from '../../simulations/lab/host.ts'
import { LineBasedProcess } from '../../simulations/lab/line-program.ts'
import { until } from '../../simulations/lab/poll.ts'

const requestScript = new URL('./requests-inside.ts', import.meta.url).pathname

/** busybox's httpd queues nine connections. On a busy machine it would drop any more, which looks like a loss of ours. */
const pendingBelowBacklog = 8

interface RequestResult {
  /** When the request began. */
  readonly startedAtMs: number
  readonly endedAtMs: number
  /** The status and first line of the response, such as `200 NAME answers CALLER`. */
  readonly text: string
}

/** `site` is the Host header, if it differs from the URL's. */
export async function startRequests(
  { namespace }: LabHost,
  url: string,
  site = '',
  pendingMax = pendingBelowBacklog,
) {
  const answers: RequestResult[] = []
  const program = await LineBasedProcess.startInNamespace(
    namespace,
    [process.execPath, requestScript, url, site, `${pendingMax}`],
    ([at, ...words]) =>
      answers.push({ startedAtMs: Number(at), endedAtMs: Date.now(), text: words.join(' ') }),
  )
  return {
    answers,
    /** Waits until a request sent after this call gets a result that begins with `prefix`. */
    waitForResult(prefix: string) {
      const from = Date.now()
      return until(
        () => `${prefix}, not ${answers.at(-1)?.text}`,
        () =>
          answers.some(({ startedAtMs, text }) => startedAtMs > from && text.startsWith(prefix)),
      )
    },
    [Symbol.asyncDispose]: () => program.stop(),
  }
}
