/** Configures the kernel's WireGuard device by generic netlink (linux/wireguard.h). */

import { address } from '../../../core/ip/address.ts'
import { prefix } from '../../../core/ip/prefix.ts'
import type {
  PeerEndpoint,
  WireguardDevicePeer,
  WireguardPeerChange,
} from '../../../core/paths/encryption/wireguard-peer-planner.ts'
import { readAddressValue } from '../address-interner.ts'
import { errnoOf, walkAttributes } from '../message.ts'
import type { MessageWriter, NetlinkRequestEncoder } from '../message-writer.ts'
import {
  chunksOf,
  errnoToName,
  NetlinkError,
  NetlinkRequestSocket,
} from '../netlink-request-socket.ts'
import {
  addressFamilyNumbers,
  ipVersionFromAddressFamily,
  messageFlag,
  messageType,
  netlinkHeaderLength,
} from '../rtnetlink.ts'
import type { WireguardControl, WireguardDeviceSettings, WireguardDeviceState } from './control.ts'

const genericNetlinkProtocol = 16
const version = 1
const controller = { id: 16, getFamily: 3, familyId: 1, familyName: 2 } as const
const command = { get: 0, set: 1 } as const
const deviceAttribute = { name: 2, privateKey: 3, port: 6, peers: 8 } as const
const peerAttribute = {
  publicKey: 1,
  flags: 3,
  endpoint: 4,
  keepalive: 5,
  received: 7,
  allowed: 9,
} as const
const allowedIpAttribute = { family: 1, address: 2, length: 3 } as const
const removePeerFlag = 1
const nestedAttributeFlag = 0x8000
/** Limits on the size of a request. An error response echoes the request, and must fit in the 32 KiB buffer. */
const requestSizeLimits = { peers: 32, prefixes: 16 } as const

export class KernelWireguardControl implements WireguardControl {
  readonly #name: string
  readonly #socket = new NetlinkRequestSocket(32_768, { protocol: genericNetlinkProtocol })
  #familyId = 0

  constructor(name: string) {
    this.#name = name
  }

  async read(): Promise<WireguardDeviceState> {
    // Resolve the generic netlink family id each time, because it changes when the module is reloaded.
    const [family] = await this.#queryAttributes((writer) => {
      writer.begin(controller.id)
      writer.u8(controller.getFamily, version, 0, 0)
      writer.attributeText(controller.familyName, 'wireguard')
    })
    this.#familyId = family?.get(controller.familyId)?.readUInt16LE() ?? 0
    const parts = await this.#queryAttributes((writer) => this.#beginCommand(writer, 'get'))
    const peers = new Map<string, WireguardDevicePeer>()
    for (const peer of parts
      .flatMap((part) => decodeNestedList(part.get(deviceAttribute.peers)))
      .map(decodePeer)) {
      // Merge entries with the same public key. The kernel splits a peer with many allowed IPs across several
      // messages.
      const first = peers.get(peer.publicKey)
      peers.set(
        peer.publicKey,
        first ? { ...first, allowed: [...first.allowed, ...peer.allowed] } : peer,
      )
    }
    return {
      privateKey: parts[0]?.get(deviceAttribute.privateKey) ?? new Uint8Array(),
      port: parts[0]?.get(deviceAttribute.port)?.readUInt16LE() ?? 0,
      peers: [...peers.values()],
    }
  }

  writeSettings({ privateKey, port }: WireguardDeviceSettings): Promise<void> {
    return this.#socket.requestOrThrow(`cannot give ${this.#name} UDP port ${port}`, (writer) => {
      this.#beginCommand(writer, 'set')
      writer.attributeBytes(deviceAttribute.privateKey, privateKey)
      writer.attributeU16(deviceAttribute.port, port)
    })
  }

  async writePeers(changes: readonly WireguardPeerChange[]): Promise<void> {
    const splitChanges = changes.flatMap((change) =>
      change.added?.length
        ? chunksOf(change.added, requestSizeLimits.prefixes).map((added) => ({ ...change, added }))
        : change,
    )
    for (const chunk of chunksOf(splitChanges, requestSizeLimits.peers)) {
      await this.#socket.requestOrThrow(`cannot set the peers of ${this.#name}`, (writer) => {
        this.#beginCommand(writer, 'set')
        writeList(writer, deviceAttribute.peers, chunk, writePeer)
      })
    }
  }

  close(): Promise<void> {
    return this.#socket.close()
  }

  #beginCommand(writer: MessageWriter, name: keyof typeof command): void {
    writer.begin(this.#familyId, name === 'get' ? messageFlag.dump : 0)
    writer.u8(command[name], version, 0, 0)
    writer.attributeText(deviceAttribute.name, this.#name)
  }

  async #queryAttributes(write: NetlinkRequestEncoder): Promise<Attributes[]> {
    const parts: Attributes[] = []
    await this.#socket.request(write, (message) => {
      const { type, data, start, end } = message
      if (type !== messageType.error && type !== messageType.done)
        parts.push(
          new Map(
            decodeAttributes(Buffer.from(data.subarray(start + netlinkHeaderLength + 4, end))),
          ),
        )
      else if (errnoOf(message) > 0)
        throw new NetlinkError(errnoToName(errnoOf(message)), `cannot read ${this.#name}`)
    })
    return parts
  }
}

function writePeer(
  writer: MessageWriter,
  { publicKey, isRemoved, added = [], endpoint, keepaliveSeconds }: WireguardPeerChange,
): void {
  writer.attributeBytes(peerAttribute.publicKey, Buffer.from(publicKey, 'base64'))
  if (isRemoved) writer.attributeU32(peerAttribute.flags, removePeerFlag)
  if (endpoint) writer.attributeBytes(peerAttribute.endpoint, encodeSockaddr(endpoint))
  if (keepaliveSeconds !== undefined) writer.attributeU16(peerAttribute.keepalive, keepaliveSeconds)
  writeList(writer, peerAttribute.allowed, added, (_, { family, first, length }) => {
    writer.attributeU16(allowedIpAttribute.family, addressFamilyNumbers[family])
    writer.attributeAddress(allowedIpAttribute.address, family, first)
    writer.attributeBytes(allowedIpAttribute.length, Uint8Array.of(length))
  })
}

function writeList<T>(
  writer: MessageWriter,
  type: number,
  items: readonly T[],
  write: (writer: MessageWriter, item: T) => void,
): void {
  writer.attributeNested(type | nestedAttributeFlag, () => {
    for (const item of items) writer.attributeNested(nestedAttributeFlag, () => write(writer, item))
  })
}

/** The layout of struct sockaddr_in and sockaddr_in6: the byte range of the IP address, and the total size. */
const sockaddrLayout = {
  4: { at: 4, end: 8, bytes: 16 },
  6: { at: 8, end: 24, bytes: 28 },
} as const

function encodeSockaddr({ address: { family, value }, port }: PeerEndpoint): Buffer {
  const { at, end, bytes } = sockaddrLayout[family]
  const written = Buffer.alloc(bytes)
  written.writeUInt16LE(addressFamilyNumbers[family])
  written.writeUInt16BE(port, 2)
  written.write(value.toString(16).padStart(2 * (end - at), '0'), at, 'hex')
  return written
}

function decodeSockaddr(bytes: Buffer | undefined): PeerEndpoint | undefined {
  const family = bytes && ipVersionFromAddressFamily(bytes.readUInt16LE())
  return (
    family && {
      address: address(family, readAddressValue(bytes, family, sockaddrLayout[family].at)),
      port: bytes.readUInt16BE(2),
    }
  )
}

const decodePeer = (peer: Attributes): WireguardDevicePeer => ({
  publicKey: peer.get(peerAttribute.publicKey)?.toString('base64') ?? '',
  allowed: decodeNestedList(peer.get(peerAttribute.allowed)).flatMap((allowed) => {
    const bytes = allowed.get(allowedIpAttribute.address)
    const length = allowed.get(allowedIpAttribute.length)
    const family = bytes?.length === 4 ? 4 : 6
    return bytes && length
      ? prefix(family, readAddressValue(bytes, family, 0), length.readUInt8())
      : []
  }),
  endpoint: decodeSockaddr(peer.get(peerAttribute.endpoint)),
  keepaliveSeconds: peer.get(peerAttribute.keepalive)?.readUInt16LE() ?? 0,
  receivedBytes: Number(peer.get(peerAttribute.received)?.readBigUInt64LE() ?? 0),
})

type Attributes = ReadonlyMap<number, Buffer>

function decodeAttributes(bytes: Buffer): [number, Buffer][] {
  const found: [number, Buffer][] = []
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  walkAttributes(view, { from: 0, end: bytes.length }, (type, at, end) =>
    found.push([type, bytes.subarray(at, end)]),
  )
  return found
}

const decodeNestedList = (bytes: Buffer | undefined): Attributes[] =>
  bytes ? decodeAttributes(bytes).map(([, item]) => new Map(decodeAttributes(item))) : []
