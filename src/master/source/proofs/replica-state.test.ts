import '#test/support/core.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { privateKeyToAccount } from 'viem/accounts'
import { decodeTransaction } from '#chain/transaction/transaction-rlp.ts'
import { serveExchange } from '#net/exchange.ts'
import { listenAtDoor } from '#net/listen.ts'
import type { Prestate } from '#evm/stateless/prestate.ts'
import { fromHex } from '#lib/bytes.ts'
import { createPrng } from '#lib/prng.ts'
import { silent } from '#io/logger.ts'
import { createMemoryTransport } from '#io/testing/memory-transport.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { answeringState } from '#link/codec/state-sync.ts'
import { STATE_VERSIONS } from '#net/versions.ts'
import { type AskReplicas, askingReplicas, fillingGaps } from './replica-state.ts'

const WAIT_MS = 60_000
const WHOLE: Prestate = [{ key: new Uint8Array(20), value: new Uint8Array(0) }]
const COPYING: Prestate = []
const chain = createChainBuilder()
const [first, second] = [{ block: chain.next().block }, { block: chain.next().block }]
/** Delivers messages immediately, regardless of the members' virtual time. */
const NETWORK = {
  ...createVirtualClock(),
  after: (_: number, fire: () => void) => (setImmediate(fire), { cancel() {} }),
}

async function beside(...replicas: readonly (Prestate | 'away')[]) {
  const parts = {
    clock: createVirtualClock(),
    random: createPrng(1),
    transport: createMemoryTransport(NETWORK),
  }
  const doors = { state: { versions: STATE_VERSIONS, secret: undefined } }
  const stateFrom = replicas.map((_, i) => `unix:r${i}`)
  for (const [i, rows] of replicas.entries()) {
    if (rows === 'away') continue
    const answer = answeringState({ prestate: () => ({ rows }) })
    const house = { name: `r${i}`, doors, about: () => new Uint8Array(0) }
    await listenAtDoor(`unix:r${i}`, house, {
      ...parts,
      logger: silent,
      take: (line) => serveExchange(line, answer),
    })
  }
  const options = { id: 'm1', secret: undefined, stateFrom, stateWaitMs: WAIT_MS }
  return { ...parts, ask: askingReplicas(options, parts, new AbortController().signal) as AskReplicas }
}

test('one replica with the full state is enough to fill a gap', async () => {
  assert.equal((await (await beside('away', COPYING, WHOLE)).ask(first, 0))?.accounts.size, 1)
})

test('a master does not wait for replicas in state sync, whose client has pruned that state too', async () => {
  assert.equal(await (await beside(COPYING, COPYING)).ask(first, 0), undefined)
})

test('each block waits a limited time for an unreachable replica', async () => {
  const { ask, clock } = await beside(COPYING, 'away')
  await assert.rejects(ask(first, 0), { code: 'master/no-replica' })
  await clock.advance(WAIT_MS)
  assert.equal(await ask(first, 0), undefined)
  await assert.rejects(ask(second, 0), { code: 'master/no-replica' })
})

test('withReplicaFallback recovers the senders from signatures instead of trusting the client', async () => {
  const signer = privateKeyToAccount(`0x${'11'.repeat(32)}`)
  const signed = decodeTransaction(fromHex(await signer.signTransaction({ chainId: 1, type: 'eip1559' })))
  const block = { ...first.block, transactions: [signed], senders: [new Uint8Array(20)] }
  const way = fillingGaps(
    { source: 'witness', fetch: assert.fail, execute: async () => 'gap' },
    { client: undefined as never, askReplicas: (await beside(WHOLE)).ask, revision: () => 0, log: silent },
  )
  const echo = { request: async (_: string, asked: object) => asked } as never
  assert.partialDeepStrictEqual(await way.execute({ block }, echo), {
    block: { senders: [fromHex(signer.address)] },
  })
})

test('a master discovers replicas through gossip only without --state-from', async () => {
  const parts = await beside(COPYING, WHOLE)
  const options = {
    id: 'm1',
    secret: undefined,
    stateWaitMs: WAIT_MS,
    findStateServers: async () => ['unix:r1'],
  }
  const ask = (...stateFrom: string[]) =>
    askingReplicas({ ...options, stateFrom }, parts, new AbortController().signal)?.(first, 0)
  assert.equal((await ask())?.accounts.size, 1)
  assert.equal(await ask('unix:r0'), undefined)
})
