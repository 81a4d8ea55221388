/** Runs the grpcurl commands of docs/reference/api.md. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../e2e/lab.ts'
import { readCodeBlockFromGuide } from './guide.ts'
import { IsolatedMachine } from './machine.ts'

test('grpcurl lists the services and gets an address', () =>
  withLab('grpcurl', async (lab) => {
    const machine = await IsolatedMachine.bootOn(await lab.addHost())
    await machine.installStarling()
    await machine.startDaemon('agent', 'starling agent --admit-anyone')
    await machine.sh('starling status --wait')
    const printed = await machine.sh(readCodeBlockFromGuide('docs/reference/api.md', 'gRPC API'))
    assert.match(printed, /^starling\.v1\.Operator$/m)
    assert.match(printed, /"address": "172\.16\.[0-3]\.\d+"/)
    await machine.powerOff()
  }))
