/** Creates CNI calls and address leases for tests, with simple defaults. */

import assert from 'node:assert/strict'
import type { Lease, NamespaceIdentity } from '../../../../src/core/addresses/lease.ts'
import { parseRawCniCall, type RawCniCall } from '../../../../src/features/cni/wire/call.ts'
import { CniFailure } from '../../../../src/features/cni/wire/failure.ts'
import { type CniRequest, parseRequest } from '../../../../src/features/cni/wire/request.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../../../core/fixtures.ts'

export const sampleBootId = 'b2a7f0de-0000-4000-8000-000000000001'

export interface EnvOverrides {
  /** An override for an environment variable. Undefined unsets the variable. */
  readonly [variable: string]: string | undefined
}

export const makeNetworkConfig = (fields: object = {}): object => ({
  cniVersion: '1.1.0',
  name: 'net',
  type: 'bridge',
  ipam: { type: 'starling-ipam' },
  ...fields,
})

/** Encodes a call in the plugin's wire format, without the length prefix. */
export function encodeCniCall(
  command: string,
  config: object | string = makeNetworkConfig(),
  env: EnvOverrides = {},
): Buffer {
  const variables: EnvOverrides = {
    CNI_COMMAND: command,
    CNI_CONTAINERID: 'c1',
    CNI_IFNAME: 'eth0',
    CNI_NETNS: '/run/netns/c1',
    CNI_PATH: '/opt/cni/bin',
    STARLING_PROTOCOL: '1',
    STARLING_UPTIME_MS: '1000',
    STARLING_BOOT_ID: sampleBootId,
    STARLING_NETNS: '4:4026532281',
    ...env,
  }
  const entries = Object.entries(variables)
    .filter(([, value]) => value !== undefined)
    .map(([key, value]) => `${key}=${value}\0`)
  const text = typeof config === 'string' ? config : JSON.stringify(config)
  return Buffer.from(`${entries.join('')}\0${text}`)
}

export function makeCniCall(...args: Parameters<typeof encodeCniCall>): RawCniCall {
  const call = parseRawCniCall(encodeCniCall(...args))
  assert.ok(call)
  return call
}

export function makeParsedCniRequest<Type extends CniRequest['type']>(
  type: Type,
  config?: object | string,
  env?: EnvOverrides,
): Extract<CniRequest, { type: Type }> {
  const request = parseRequest(makeCniCall(type.toUpperCase(), config, env))
  assert.ok(!(request instanceof CniFailure), request instanceof CniFailure ? request.message : '')
  assert.equal(request.type, type)
  return request as Extract<CniRequest, { type: Type }>
}

export function expectCniFailure(
  command: string,
  config?: object | string,
  env?: EnvOverrides,
): CniFailure {
  const request = parseRequest(makeCniCall(command, config, env))
  assert.ok(request instanceof CniFailure, JSON.stringify(request))
  return request
}

export const sampleNetworkNamespace: NamespaceIdentity = {
  bootId: sampleBootId,
  path: '/run/netns/c1',
  inode: '4:4026532281',
}

export function makeLease(address: string, subnet: string, overrides: Partial<Lease> = {}): Lease {
  return {
    attachment: { door: 'cni', network: 'net', id: 'c1', ifname: 'eth0' },
    address: parseAddressOrThrow(address),
    subnet: parsePrefixOrThrow(subnet),
    name: '',
    sinceMs: 0,
    witness: sampleNetworkNamespace,
    seenBy: '',
    mac: '',
    ...overrides,
  }
}

export const ipv4Lease = makeLease('172.16.8.5', '172.16.8.0/22')
export const ipv6Lease = makeLease('fd00:10::5', 'fd00:10::/64')
