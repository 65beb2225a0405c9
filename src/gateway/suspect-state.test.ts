import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { covers } from '#ethereum/chain/part.ts'
import { createPrng } from '#base/lib/prng.ts'
import { exampleCalls } from '#ethereum/rpc/compare/example-calls.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { partReadBy } from '#ethereum/rpc/methods/need.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import { cursorAt } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import { Coverage } from './routing/coverage.ts'
import { feedOf } from './routing/links.ts'
import { openHarness, rpc } from './testing/harness.ts'
import { block, headAt } from './testing/stub-replica.ts'

const DIFFER = ['feed/masters-differ']
const ADDRESS = `0x${'1a'.repeat(20)}`
const HASH = `0x${'2b'.repeat(32)}`
const BLOCK = {
  number: '0x69',
  hash: block(0x69).hash,
  parentHash: block(0x68).hash,
  blockNumber: '0x69',
  miner: ADDRESS,
  timestamp: '0x1',
  transactions: [{ hash: HASH, from: ADDRESS, to: ADDRESS, nonce: '0x0', transactionIndex: '0x0' }],
}
const BALANCE = rpc('eth_getBalance', [ADDRESS, 'latest'])

/** Opens a gateway with a cache, whose replica and node put their names into each result. */
async function openStage() {
  const stage = await openHarness({
    replicas: [{ respond: () => ({ result: { ...BLOCK, from: 'replica' } }) }],
    masters: [() => ({ result: { ...BLOCK, from: 'node' } })],
    cacheBytes: 1_000_000,
    timeoutMs: 20_000,
  })
  const replica = stage.replicas[0] ?? assert.fail()
  const master = stage.masters[0] ?? assert.fail()
  const report = async (member: { conditions?: readonly string[] }): Promise<void> => {
    member.conditions = DIFFER
    await stage.clock.advance(3_000)
  }
  return { ...stage, replica, master, report }
}

for (const role of ['replica', 'master'] as const)
  test(`once a ${role} reports that masters differ, the node serves state, even if it is cached`, async () => {
    await using stage = await openStage()
    for (let i = 0; i < 3; i++) assert.equal((await stage.post(BALANCE)).json.result.from, 'replica')
    await stage.report(stage[role])
    assert.equal((await stage.post(BALANCE)).json.result.from, 'node')
    const [balance, header] = (await stage.post([BALANCE, rpc('eth_getHeaderByNumber', ['latest'], 2)])).json
    assert.deepEqual([balance.result.from, header.result.from], ['node', 'replica'])
  })

test('no method that reads state reaches a replica while masters differ', async () => {
  await using stage = await openStage()
  await stage.report(stage.replica)
  const methods = Object.entries(METHODS).flatMap(([name, { where }]) =>
    where === 'replica' && covers(partReadBy(name), 'state') ? name : [],
  )
  assert.ok(methods.length > 25)
  for (const method of methods)
    for (const { params } of [{ params: [] }, ...exampleCalls(method, BLOCK, createPrng(1))])
      await stage.post(rpc(method, params))
  assert.deepEqual(
    methods.filter((method) => stage.replica.received.some(({ body }) => body.includes(`"${method}"`))),
    [],
  )
})

test('a read of suspect state fails with a retryable error if no node serves it', async () => {
  await using stage = await openStage()
  await stage.report(stage.replica)
  for (const [method, ...params] of [
    ['drover_getStateChanges', {}],
    ['drover_getBlockDelta', 'latest'],
    ['drover_getStorageRange', ADDRESS],
  ] as const) {
    const { error } = (await stage.post(rpc(method, params))).json
    assert.match(`${error.code} ${error.message}`, /^-32005 the state of the replicas may be wrong/)
  }
  await stage.master.port.close()
  assert.equal((await stage.post(BALANCE)).json.error.code, -32005)
})

test('subscriptions to state changes end with an error while the head stands still, and none can begin', async () => {
  await using stage = await openStage()
  const { stateChanges } = stage.gateway.sockets.events
  const received: (string | RpcError)[] = []
  const consumer = {
    notify: () => void received.push('event'),
    onError: (error: RpcError) => void received.push(error),
    onLost: (reason: string) => void received.push(reason),
  }
  assert.equal(stateChanges.open('first', {}, consumer), undefined)
  await stage.clock.advance(2_000)
  assert.deepEqual(received, ['event'])

  await stage.report(stage.replica)
  assert.equal(received.length, 2)
  await stage.grow()
  const refusal = await stateChanges.resume('resumed', {}, consumer, cursorAt(headAt(5)))
  assert.match(
    `${refusal?.code} ${refusal?.message}`,
    /^-32000 masters differ about a block.*discard your copy/,
  )
  assert.equal(stateChanges.open('new', {}, consumer)?.code, -32005)
  await stage.clock.advance(2_000)
  assert.deepEqual(received, ['event', refusal])
})

test('a read of state that the scan for method names misses does not reach a replica or the cache', async () => {
  await using stage = await openStage()
  const header = JSON.stringify(rpc('eth_getHeaderByNumber', ['latest'], 2))
  const spaced = JSON.stringify(BALANCE).replace('"method":', '"method" :')
  const bodies = [`[${spaced},${header}]`, `{"note":${header},${spaced.slice(1)}`]
  const sources = async () => {
    const found = []
    for (const body of bodies) found.push([(await stage.post(body)).json].flat()[0].result.from)
    return found
  }
  for (let i = 0; i < 3; i++) assert.deepEqual(await sources(), ['replica', 'replica'])
  await stage.report(stage.replica)
  assert.deepEqual(await sources(), ['node', 'node'])
})

test('state stays suspect while the only member that has reported it is down', async () => {
  await using stage = await openHarness({
    replicas: [0, 1].map(() => ({ respond: () => ({ result: 'replica' }) })),
    masters: [() => ({ result: { ...BLOCK, from: 'node' } })],
  })
  const reporter = Object.assign(stage.replicas[0] ?? assert.fail(), { conditions: DIFFER })
  await stage.clock.advance(3_000)
  await reporter.port.close()
  await stage.clock.advance(3_000)
  assert.equal((await stage.post(BALANCE)).json.result.from, 'node')
})

test("a node's error is not final if a replica would have served the call", async () => {
  await using stage = await openStage()
  await stage.report(stage.replica)
  for (const error of [
    { code: -32601, message: 'the method eth_getBalance does not exist/is not available' },
    { code: -32000, message: 'missing trie node 00 (path ) state 0x00 is not available' },
  ]) {
    stage.master.respond = (method) => (method === BALANCE.method ? { error } : { result: BLOCK })
    assert.match((await stage.post(BALANCE)).json.error.message, /^the state of the replicas may be wrong/)
  }
})

test("a node's error for pruned state is final only at a block that a reorg has removed", async () => {
  await using stage = await openStage()
  await stage.report(stage.replica)
  const error = { code: -32000, message: 'missing trie node 00 (path ) state 0x00 is not available' }
  stage.master.respond = (method) => (method === BALANCE.method ? { error } : { result: BLOCK })
  const codeAt = async (blockHash: string) =>
    (await stage.post(rpc(BALANCE.method, [ADDRESS, { blockHash }]))).json.error.code
  assert.deepEqual([await codeAt(BLOCK.hash), await codeAt(block(0x69, 1).hash)], [-32005, -32000])
})

test('the state of another generation is not suspect', () => {
  const linkOf = (generation: number, conditions: readonly string[]) => ({
    member: { cluster: 'c', generation, feed: `feed ${generation}` } as Parameters<typeof feedOf>[0],
    lastStatus: () => ({ status: { conditions } }),
  })
  const links = [linkOf(1, DIFFER), linkOf(2, [])]
  const deps = { links: { all: () => links, lost: () => [] }, clock: { nowMs: () => 0 }, usesGossip: true }
  const coverage = new Coverage(deps as unknown as ConstructorParameters<typeof Coverage>[0])
  coverage.check()
  const heads = { position: 1, head: block(1), safe: block(1), finalized: block(1) }
  assert.deepEqual(
    links.map(({ member }) => coverage.isSuspect({ ...heads, feed: feedOf(member) })),
    [true, false],
  )
})
