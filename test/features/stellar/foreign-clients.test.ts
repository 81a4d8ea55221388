/** Tests clients written for other servers: tools that use reflection, and clients with Stellar's own schema. */

import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import grpc from '@grpc/grpc-js'
import protobuf from 'protobufjs'
import { createGrpcService } from '../../../src/features/stellar/agent.ts'
import { reflectionProto } from '../../api/reflection-proto.ts'
import { type FakeAgent, failingPeerRpc, startFakeAgent } from '../../cli/fake-agent.ts'

let agent: FakeAgent
let client: grpc.Client
before(async () => {
  agent = await startFakeAgent(undefined, undefined, (agentControl) => [
    createGrpcService({ config: {}, agentControl, peerRpc: failingPeerRpc }),
  ])
  client = new grpc.Client(`unix:${agent.socket}`, grpc.credentials.createInsecure())
})
after(async () => {
  client.close()
  await agent.stop()
})

const encoder =
  (type: protobuf.Type) =>
  (value: object): Buffer =>
    Buffer.from(type.encode(type.fromObject(value)).finish())

interface Reflected {
  readonly listServicesResponse?: { readonly service: readonly { readonly name: string }[] }
  readonly fileDescriptorResponse?: { readonly fileDescriptorProto: readonly Uint8Array[] }
}

describe('reflection', () => {
  for (const version of ['v1', 'v1alpha'] as const) {
    it(`with ${version} describes every service that it lists, as Evans asks at its start`, async () => {
      const { root } = protobuf.parse(reflectionProto(version))
      const type = (name: string) => root.lookupType(`grpc.reflection.${version}.${name}`)
      const answers = type('ServerReflectionResponse')
      const call = client.makeBidiStreamRequest(
        `/grpc.reflection.${version}.ServerReflection/ServerReflectionInfo`,
        encoder(type('ServerReflectionRequest')),
        (bytes) => answers.toObject(answers.decode(bytes)) as Reflected,
      )
      const answered = call[Symbol.asyncIterator]()
      const ask = async (request: object): Promise<Reflected> => {
        call.write(request)
        return (await answered.next()).value
      }
      const { listServicesResponse } = await ask({ listServices: '' })
      const names = listServicesResponse?.service.map(({ name }) => name) ?? []
      assert.ok(names.includes('stellar.services.network.v1.Network'), `${names}`)
      assert.ok(names.includes(`grpc.reflection.${version}.ServerReflection`), `${names}`)
      for (const name of names) {
        const { fileDescriptorResponse } = await ask({ fileContainingSymbol: name })
        const [described] = fileDescriptorResponse?.fileDescriptorProto ?? []
        const service = name.slice(name.lastIndexOf('.') + 1)
        assert.ok(Buffer.from(described ?? []).includes(service), name)
      }
      call.end()
    })
  }
})

describe('a client with the schema of Stellar', () => {
  it('configures a subnet as a message, although starling has a string', async () => {
    const { root } = protobuf.parse(`syntax = "proto3";
      message Subnet { string cidr = 1; string gateway = 2; }
      message ConfigureRequest { Subnet subnet = 1; }`)
    const encode = encoder(root.lookupType('ConfigureRequest'))
    // From 128 bytes on, the length byte is not valid UTF-8.
    for (const gateway of ['172.16.4.1', 'x'.repeat(200)]) {
      agent.commands.length = 0
      await new Promise<void>((resolve, reject) => {
        client.makeUnaryRequest(
          '/stellar.services.network.v1.Network/Configure',
          encode,
          (bytes) => bytes,
          { subnet: { cidr: '172.16.4.0/22', gateway } },
          (error) => (error ? reject(error) : resolve()),
        )
      })
      assert.deepEqual(agent.commands, [{ type: 'resync' }])
    }
  })
})
