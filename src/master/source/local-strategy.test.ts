import assert from 'node:assert/strict'
import test from 'node:test'
import { silent } from '#io/logger.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import type { ExecutionInput, ExecutorClient } from '#master/execute/messages.ts'
import { type LocalStrategyDeps, preferLocalStore } from './local-strategy.ts'
import type { StateStrategy } from './source.ts'

const INPUT = { block: { header: { number: 7, hash: '0x07' } }, isLocal: true } as unknown as ExecutionInput
const ON_STORE = { rejection: { field: 'stateRoot' } }
const ON_WITNESS = { rejection: { field: 'gasUsed' } }
const PROVEN = { frame: {} }

/** Executes a block that fails on the local store, and has the given outcome on the client's state. */
async function executeWith(onClientState: object | 'gap') {
  let isStoreBlamed = false
  const fromClient = {
    fetch: async () => (onClientState === 'gap' ? 'gap' : { block: INPUT.block }),
    execute: async () => onClientState,
  } as unknown as StateStrategy
  const deps = {
    store: { reportWrongState: () => (isStoreBlamed = true) },
    hasFallback: () => true,
    clock: createVirtualClock(),
    log: silent,
  } as unknown as LocalStrategyDeps
  const executor = { request: async () => ON_STORE } as unknown as ExecutorClient
  const outcome = await preferLocalStore(fromClient, (inner) => inner, deps).execute(INPUT, executor)
  return { outcome, isStoreBlamed }
}

test("preferLocalStore blames the store only for a block that succeeds on the client's state", async () => {
  assert.deepEqual(await executeWith(PROVEN), { outcome: PROVEN, isStoreBlamed: true })
  assert.deepEqual(await executeWith(ON_WITNESS), { outcome: ON_WITNESS, isStoreBlamed: false })
  assert.deepEqual(await executeWith('gap'), { outcome: ON_STORE, isStoreBlamed: false })
})
