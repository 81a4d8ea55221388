/** The attacker's process. It performs one attack, and then keeps its connections open until stdin closes. */

import { type AttackerConfig, attackFinishedMessage } from './attacker-config.ts'
import { byteLevelAttacks } from './attacks-by-bytes.ts'
import { forgedRecordAttacks } from './attacks-by-record.ts'

const config = JSON.parse(process.argv[2] ?? '{}') as AttackerConfig
const attack = { ...forgedRecordAttacks, ...byteLevelAttacks }[config.attack]
if (!attack) throw new Error(`there is no attack ${config.attack}`)

process.stdin.resume().once('end', () => process.exit(0))
// Log errors instead of exiting, so that the attack continues when a victim closes a connection.
process.on('unhandledRejection', (reason) => console.error(`attack: ${String(reason)}`))
process.on('uncaughtException', (error) => console.error(`attack: ${error.message}`))
await attack(config).catch((error: unknown) => {
  console.error(error)
  process.exit(1)
})
console.log(attackFinishedMessage)
