/** Listens on TCP for Stellar's clients: in plaintext for local clients, or with mutual TLS for remote ones. */

import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import type { Server } from 'node:net'
import grpc from '@grpc/grpc-js'
import type { TcpOffer } from '../../api/service.ts'
import { SocketError } from '../../api/socket.ts'
import type { ValuesOf } from '../../config/field.ts'
import type { Endpoint } from '../../config/parsers.ts'
import { unusable } from '../../ports/listener.ts'
import { reasonOf } from '../../ports/thrown.ts'
import { writtenText } from '../../wire/files/text.ts'
import type { Own } from './feature.ts'

export type TcpSettings = Partial<ValuesOf<Own>>

/** Throws a SocketError if a certificate cannot be read. */
export function listenOnTcp(at: Endpoint, settings: TcpSettings): TcpOffer {
  const { grpcCertFile: certificate, grpcKeyFile: key, grpcClientCaFile: clientCa } = settings
  const place = { host: at.host.text, port: at.port }
  const listen = async (listener: Server) => {
    try {
      await once(listener.listen(place), 'listening')
    } catch (thrown) {
      const fault = unusable(thrown as Error, place, '--grpc-listen')
      throw new SocketError('socket-unusable', ...fault)
    }
  }
  if (!certificate || !key || !clientCa)
    return { credentials: grpc.ServerCredentials.createInsecure(), listen }
  const pair = { cert_chain: read(certificate), private_key: read(key) }
  try {
    const credentials = grpc.ServerCredentials.createSsl(read(clientCa), [pair], true)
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
