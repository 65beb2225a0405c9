import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { privateKeyToAccount } from 'viem/accounts'
import { decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { serveExchange } from '#cluster/net/exchange.ts'
import { listenForServices } from '#cluster/net/listen.ts'
import type { Prestate } from '#ethereum/evm/stateless/prestate.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { createStateResponder } from '#cluster/link/codec/state-sync.ts'
import { STATE_VERSIONS } from '#cluster/net/versions.ts'
import { type FetchReplicaState, createReplicaStateFetcher, replicaProver } from './replica-state.ts'

const WAIT_MS = 60_000
const FULL_STATE: Prestate = [{ key: new Uint8Array(20), value: new Uint8Array(0) }]
const SYNCING: Prestate = []
const chain = createChainBuilder()
const first = { block: chain.next().block }
const second = { block: chain.next().block }
/** Delivers messages immediately, regardless of the members' virtual time. */
const NETWORK = {
  ...createVirtualClock(),
  after: (_: number, callback: () => void) => (setImmediate(callback), { cancel() {} }),
}

async function withReplicas(...replicas: readonly (Prestate | 'unreachable')[]) {
  const deps = {
    clock: createVirtualClock(),
    random: createPrng(1),
    transport: createMemoryTransport(NETWORK),
  }
  const services = { state: { versions: STATE_VERSIONS, secret: undefined } }
  const accused: string[] = []
  const stateFrom = replicas.map((_, i) => `unix:r${i}`)
  for (const [i, rows] of replicas.entries()) {
    if (rows === 'unreachable') continue
    const response = createStateResponder({
      prestate: () => ({ rows }),
      accuse: ({ reason }) => (accused.push(`r${i}: ${reason}`), {}),
    })
    const identity = { name: `r${i}`, services, about: () => new Uint8Array(0) }
    await listenForServices(`unix:r${i}`, identity, {
      ...deps,
      logger: silent,
      take: (line) => serveExchange(line, response),
    })
  }
  const options = { id: 'm1', secret: undefined, stateFrom, stateWaitMs: WAIT_MS }
  return {
    ...deps,
    accused,
    request: createReplicaStateFetcher(options, deps, new AbortController().signal) as FetchReplicaState,
  }
}

test('one replica with the full state is enough to fill a gap', async () => {
  assert.equal(
    (await (await withReplicas('unreachable', SYNCING, FULL_STATE)).request(first))?.accounts.size,
    1,
  )
})

test('a master does not wait for replicas in state sync, whose node has pruned that state too', async () => {
  assert.equal(await (await withReplicas(SYNCING, SYNCING)).request(first), undefined)
})

test('each block waits a limited time for an unreachable replica', async () => {
  const { request, clock } = await withReplicas(SYNCING, 'unreachable')
  await assert.rejects(request(first), { code: 'master/no-replica' })
  await clock.advance(WAIT_MS)
  assert.equal(await request(first), undefined)
  await assert.rejects(request(second), { code: 'master/no-replica' })
})

test('calls in a row wait only once for each replica whose dial times out', async () => {
  const { request, clock, transport } = await withReplicas('unreachable', 'unreachable', 'unreachable')
  let dials = 0
  transport.connect = async () => {
    dials++
    await clock.advance(1_000)
    throw new Fault('net/timeout', 'no response')
  }
  const call = () => assert.rejects(request(first), { code: 'master/no-replica', message: /no response/ })
  for (let i = 0; i < 10; i++) await call()
  assert.equal(dials, 3)
  await clock.advance(3_000)
  await call()
  assert.equal(dials, 6)
})

test('replicaProver recovers the senders from signatures instead of trusting the node', async () => {
  const signer = privateKeyToAccount(`0x${'11'.repeat(32)}`)
  const signed = decodeTransaction(fromHex(await signer.signTransaction({ chainId: 1, type: 'eip1559' })))
  const block = { ...first.block, transactions: [signed], senders: [new Uint8Array(20)] }
  const prover = replicaProver(undefined as never, {
    fetchReplicaState: (await withReplicas(FULL_STATE)).request,
    log: silent,
  })
  const echo = { request: async (_: string, requested: object) => ({ frame: requested }) } as never
  assert.partialDeepStrictEqual(await prover.prove({ block }, echo), {
    frame: { block: { senders: [fromHex(signer.address)] } },
  })
})

test('replicaProver accuses the replica on whose state a block has failed', async () => {
  const { request, accused } = await withReplicas(SYNCING, FULL_STATE)
  const prover = replicaProver(undefined as never, { fetchReplicaState: request, log: silent })
  await prover.prove(first, { request: async () => ({ frame: {} }) } as never)
  assert.deepEqual(accused, [])

  await prover.prove(first, { request: async () => ({ rejection: { field: 'gasUsed' } }) } as never)
  assert.deepEqual(accused, ["r1: m1: block 1 fails on this replica's state"])
})

test('replicaProver executes no gap that is left to healing', async () => {
  const fetchReplicaState = (await withReplicas(FULL_STATE)).request
  const healingFirst = { takes: async () => true }
  const prover = replicaProver(undefined as never, { fetchReplicaState, healingFirst, log: silent })
  assert.equal((await prover.prove(first, undefined as never)).kind, 'pruned')
})

test('a master discovers replicas through gossip only without --state-from', async () => {
  const deps = await withReplicas(SYNCING, FULL_STATE)
  const options = {
    id: 'm1',
    secret: undefined,
    stateWaitMs: WAIT_MS,
    findStateServers: async () => ['unix:r1'],
  }
  const request = (...stateFrom: string[]) =>
    createReplicaStateFetcher({ ...options, stateFrom }, deps, new AbortController().signal)?.(first)
  assert.equal((await request())?.accounts.size, 1)
  assert.equal(await request('unix:r0'), undefined)
})
