/** Tests certificates and join tokens that a node reads from files. */

import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { loadAdmissionConfig } from '../../../src/adapters/store/admission.ts'
import {
  formatCredential,
  formatJoinToken,
  formatOperatorKey,
} from '../../../src/wire/credential.ts'
import { certificateFor, makeJoinToken, operatorKeyPair } from '../../core/admission/operator.ts'
import { testClusterName, testNode } from '../../core/fixtures.ts'
import { textEncodings } from '../../wire/files/text-encodings.ts'
import { withTempDirectory } from './temp-directory.ts'

const node = testNode(1)
const certificate = certificateFor(node)

/** Returns the certificate that the node starts with, or the problem. */
async function admitted(files: {
  readonly certificateFile?: string
  readonly joinTokenFile?: string
}): Promise<Uint8Array | string | undefined> {
  const none = { certificateFile: undefined, joinToken: undefined, joinTokenFile: undefined }
  const operatorKeys = [formatOperatorKey(operatorKeyPair.publicKey)]
  const place = {
    name: 'h1',
    cluster: testClusterName,
    clusterKey: undefined,
    operatorKeys,
    listen: [],
  }
  const stored = { entry: undefined, incarnation: 0, announced: [], gateways: [] }
  const config = { ...place, ...none, ...files }
  const admission = await loadAdmissionConfig({ config, keys: node.keys, stored })
  return typeof admission === 'string' ? admission : admission.certificate
}

describe('the papers of a node', () => {
  for (const [way, save] of textEncodings) {
    it(`are read from files that are saved ${way}`, () =>
      withTempDirectory(async (directory) => {
        const certificateFile = join(directory, 'paper')
        await writeFile(certificateFile, save(`# h1\n${formatCredential(certificate)}\n`))
        assert.deepEqual(await admitted({ certificateFile }), certificate)
        const joinTokenFile = join(directory, 'token')
        await writeFile(joinTokenFile, save(`"${formatJoinToken(makeJoinToken(1))}" \n`))
        assert.ok((await admitted({ joinTokenFile })) instanceof Uint8Array)
      }))
  }
})
