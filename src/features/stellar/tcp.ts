/** Listens on TCP for Stellar's clients: unencrypted from this host, with certificates on both sides from others. */

import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import type { Server } from 'node:net'
import grpc from '@grpc/grpc-js'
import type { TcpOffer } from '../../api/service.ts'
import { SocketError } from '../../api/socket.ts'
import { unusable } from '../../ports/listener.ts'
import { reasonOf } from '../../ports/thrown.ts'
import { writtenText } from '../../wire/files/text.ts'

export interface TcpEndpoint {
  readonly host: string
  readonly port: number
  /** Paths of PEM files. Undefined for no encryption. */
  readonly tls:
    | { readonly certificate: string; readonly key: string; readonly clientCa: string }
    | undefined
}

/** Throws a SocketError if a certificate cannot be read. */
export function listenOnTcp({ host, port, tls }: TcpEndpoint): TcpOffer {
  const listen = async (listener: Server) => {
    try {
      await once(listener.listen({ host, port }), 'listening')
    } catch (thrown) {
      const fault = unusable(thrown as Error, { host, port }, '--grpc-listen')
      throw new SocketError('socket-unusable', ...fault)
    }
  }
  if (!tls) return { credentials: grpc.ServerCredentials.createInsecure(), listen }
  const pair = { cert_chain: read(tls.certificate), private_key: read(tls.key) }
  try {
    const credentials = grpc.ServerCredentials.createSsl(read(tls.clientCa), [pair], true)
    return { credentials, listen }
  } catch (thrown) {
    throw new SocketError(
      'socket-unusable',
      `the certificate for --grpc-listen cannot be used (${reasonOf(thrown)})`,
      'check --grpc-cert-file, --grpc-key-file and --grpc-client-ca-file: they must be PEM',
    )
  }
}

function read(file: string): Buffer {
  try {
    return Buffer.from(writtenText(readFileSync(file)))
  } catch (thrown) {
    throw new SocketError(
      'socket-unusable',
      `cannot read ${file} (${reasonOf(thrown)})`,
      'name a PEM file that the agent can read',
    )
  }
}
