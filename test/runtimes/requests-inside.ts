/**
 * The program that requests.ts runs inside a namespace. It requests a URL every 10 ms, each time on a new connection,
 * unless too many requests are pending.
 */

import { get } from 'node:http'
import { text } from 'node:stream/consumers'

const [url = '', host, pendingMax] = process.argv.slice(2)
const headers = host ? { host } : {}
let pending = 0
const requestTimer = setInterval(() => {
  if (pending >= Number(pendingMax)) return
  pending += 1
  const report = console.log.bind(null, Date.now())
  get(url, { headers, agent: false, signal: AbortSignal.timeout(10_000) }, (response) =>
    text(response).then(
      (body) => report(response.statusCode, body.split('\n')[0]),
      (error) => report('failed', error.message),
    ),
  )
    .on('error', ({ message }) => report('failed', message))
    .on('close', () => {
      pending -= 1
    })
}, 10)
console.log('ready')
process.stdin.resume().on('end', () => clearInterval(requestTimer))
