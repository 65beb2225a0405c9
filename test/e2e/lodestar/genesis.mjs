/**
 * Writes the chain parameters, and a beacon state whose eight validators have a balance to withdraw, into the working
 * directory. It is JavaScript because it runs on Lodestar's Node 18.
 *
 *   genesis.mjs NODE_MODULES EXECUTION_GENESIS_HASH SLOT_SECONDS DELAY_SECONDS
 *
 * Prints the time of the first slot.
 */
import { writeFileSync } from 'node:fs'

const VALIDATORS = 8

const [modules, hash, slotSeconds, delaySeconds] = process.argv.slice(2)
const { createIChainForkConfig } = await import(`${modules}/@lodestar/config/lib/index.js`)
const { initDevState } = await import(`${modules}/@lodestar/beacon-node/lib/node/utils/state.js`)

const params = {
  ALTAIR_FORK_EPOCH: 0,
  BELLATRIX_FORK_EPOCH: 0,
  CAPELLA_FORK_EPOCH: 0,
  TERMINAL_TOTAL_DIFFICULTY: 0n,
  SECONDS_PER_SLOT: Number(slotSeconds),
}
const lines = Object.entries(params).map(([key, value]) => `${key}: ${value}\n`)
writeFileSync('params.yaml', lines.join(''))
const genesisTime = Math.floor(Date.now() / 1_000 + Number(delaySeconds))
const { state } = initDevState(createIChainForkConfig(params), VALIDATORS, {
  genesisTime,
  eth1BlockHash: Buffer.from(hash.slice(2), 'hex'),
  withEth1Credentials: true,
})
for (let i = 0; i < VALIDATORS; i++) state.balances.set(i, 33e9)
// The signatures of a sync committee with all validators would take most of each slot to verify.
for (const { pubkeys } of [state.currentSyncCommittee, state.nextSyncCommittee])
  for (let i = 0; i < pubkeys.length; i++)
    pubkeys.set(i, pubkeys.type.elementType.toViewDU(state.validators.get(0).pubkey))
writeFileSync('genesis.ssz', state.serialize())
console.log(genesisTime)
