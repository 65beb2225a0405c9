import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { openHarness, requestOf, rpc } from '#gateway/testing/harness.ts'
import { block, headAt, startStubReplica } from '#gateway/testing/stub-replica.ts'
import { GATEWAY_CONDITIONS } from '#gateway/metrics.ts'
import { notReadyReason } from '#base/telemetry/condition-table.ts'

const HASH = `0x${'ab'.repeat(32)}`
const BALANCE = rpc('eth_getBalance', [`0x${'11'.repeat(20)}`, 'latest'])
const never = () => new Promise<never>(() => {})

/** Opens a gateway at block 105, with one master whose node is at that block too. */
async function cluster(config: Partial<Parameters<typeof openHarness>[0]> = {}) {
  const respond = () => ({ result: { timestamp: `0x${stampedAt.toString(16)}` } })
  const stage = await openHarness({ replicas: [{ respond }], masters: [() => ({ result: HASH })], ...config })
  const stampedAt: number = Math.floor(stage.clock.wallMs() / 1_000)
  const master = stage.masters[0] ?? assert.fail()
  const replica = stage.replicas[0]
  const clientAt = async (number: number, state: 'connected' | 'unreachable' = 'connected') => {
    master.client = { state, number, behind: 0 }
    master.changed()
    await stage.clock.advance(600)
  }
  await clientAt(105)
  const ready = async (query = '', headers = {}) => {
    const response = stage.gateway.handle(requestOf('', { method: 'GET', target: `/ready${query}`, headers }))
    await stage.clock.advance(10)
    return (await response).status
  }
  const syncing = async () => (await stage.post(rpc('eth_syncing'))).json.result
  return { ...stage, master, replica: replica as NonNullable<typeof replica>, clientAt, ready, syncing }
}

test('a lag shows in eth_syncing and the status, fails /ready only beyond max-lag, and reads go on', async () => {
  await using stage = await cluster()
  const events: unknown[] = []
  stage.gateway.sockets.watchSyncStatus?.((status) => events.push(status?.highestBlock))
  await stage.clientAt(125)
  assert.equal(await stage.syncing(), false, 'new blocks take a moment')
  const limits = ['', '?max-lag=20', '?max-lag=19', '?a=1&max-lag=0']
  for (const [i, query] of limits.entries()) assert.equal(await stage.ready(query), i < 2 ? 200 : 503, query)
  assert.equal(await stage.ready('', { 'x-max-lag': '2' }), 503)
  await stage.clock.advance(3_000)
  assert.deepEqual(await stage.syncing(), {
    startingBlock: '0x69',
    currentBlock: '0x69',
    highestBlock: '0x7d',
  })
  assert.ok(stage.gateway.status().conditions.includes('gateway/head-behind'))
  assert.equal((await stage.post(BALANCE)).status, 200)
  stage.replica.apply(headAt(25))
  await stage.clock.advance(600)
  assert.deepEqual(
    [await stage.syncing(), await stage.ready('?max-lag=0'), events],
    [false, 200, [125, undefined]],
  )
})

test('one unserved block counts as a lag after 12 s, and a head that trails by one block never does', async () => {
  await using stage = await cluster()
  for (let number = 106; number < 112; number++) {
    await stage.clientAt(number)
    await stage.clock.advance(2_000)
    assert.equal(await stage.syncing(), false)
    await stage.clientAt(number + 1)
    await stage.grow()
  }
  await stage.clock.advance(12_000)
  assert.equal((await stage.syncing()).highestBlock, '0x70')
})

test('--max-lag applies to /ready and eth_syncing at once, and the query replaces it', async () => {
  await using stage = await cluster({ maxLag: { lagBlocks: 2, lagSeconds: Infinity } })
  await stage.clientAt(107)
  assert.deepEqual([await stage.ready(), await stage.syncing()], [200, false])
  await stage.clientAt(108)
  assert.deepEqual([await stage.ready(), await stage.ready('?max-lag=3')], [503, 200])
  assert.equal((await stage.syncing()).highestBlock, '0x6c')
})

test('max-lag in seconds is measured from the timestamp, and any other form gets 400', async () => {
  await using stage = await cluster()
  await stage.clock.advance(10_000)
  assert.deepEqual([await stage.ready('?max-lag=30s'), await stage.ready('?max-lag=5s')], [200, 503])
  for (const value of ['', '=', '=-1', '=2.5', '=0x2', '=1m', '=1e3', '=%202', '=99999999999'])
    assert.equal(await stage.ready(`?max-lag${value}`), 400, value)
})

test('/ready stays 200 while the node is down or syncs again, and eth_syncing reports an old head', async () => {
  await using stage = await cluster()
  await stage.clientAt(105, 'unreachable')
  assert.deepEqual([await stage.ready('?max-lag=0'), await stage.syncing()], [200, false])
  for (const [member, code] of [
    [stage.replica, 'head/stale'],
    [stage.master, 'master/client-syncing'],
  ] as const) {
    member.conditions = [code]
    await stage.clock.advance(200)
    assert.deepEqual([await stage.ready(), (await stage.syncing()).highestBlock], [200, '0x69'], code)
    member.conditions = []
  }
})

test('eth_syncing is false on a quiet chain, also while its next block is on the way', async () => {
  await using stage = await cluster()
  stage.replica.conditions = ['head/stale']
  await stage.clock.advance(60_000)
  assert.equal(await stage.syncing(), false)
  await stage.clientAt(106)
  assert.equal(await stage.syncing(), false)
  await stage.clock.advance(13_000)
  assert.equal((await stage.syncing()).highestBlock, '0x6a')
})

test('eth_syncing reports a head that neither a replica nor a connected node has', async () => {
  await using stage = await cluster()
  await stage.clientAt(105, 'unreachable')
  await stage.replica.port.close()
  await stage.clock.advance(10_000)
  assert.equal(await stage.syncing(), false)
  await stage.clock.advance(7_000)
  assert.equal((await stage.syncing()).highestBlock, '0x69')
})

test('block 0 is ready on a dev chain, but not on a public one', async () => {
  const genesis = { position: 0, head: block(0), safe: block(0), finalized: block(0) }
  for (const [chainId, status] of [
    [1337, 200],
    [8453, 503],
  ] as const) {
    await using stage = await openHarness({ replicas: [{ respond: () => undefined, at: genesis, chainId }] })
    const response = await stage.gateway.handle(requestOf('', { method: 'GET', target: '/ready' }))
    assert.equal(response.status, status)
  }
})

test('eth_syncing never waits: not for a head, a fresher head or a place in the queue', async () => {
  await using empty = await openHarness({ replicas: [] })
  const { json, ms } = await empty.begin(rpc('eth_syncing'))
  assert.deepEqual([json.result.currentBlock, ms], ['0x0', 0])
  await using busy = await cluster({ replicas: [{ respond: never }] })
  await busy.clientAt(125)
  for (let i = 0; i < 600; i++) void busy.begin(rpc('eth_getBalance', [`0x${'11'.repeat(20)}`, `0x${i}`]))
  const answer = await busy.post(rpc('eth_syncing'), { headers: { 'x-max-lag': '1' } })
  assert.deepEqual([answer.status, answer.ms], [200, 0])
})

test('two replicas with one id are reported', async () => {
  for (const name of ['a', 'b']) {
    await using stage = await cluster({ replicas: ['a', name].map((name) => ({ name, respond: never })) })
    assert.equal(stage.gateway.status().conditions.includes('gateway/duplicate-id'), name === 'a')
  }
})

test('a draining gateway fails /ready, keeps serving, and then answers every kind of waiting call', async () => {
  await using stage = await cluster({ replicas: [{ respond: () => ({ result: null }) }] })
  assert.equal(stage.gateway.status().isDraining, false)
  stage.gateway.failReadiness()
  assert.equal(stage.gateway.status().isDraining, true)
  assert.deepEqual([await stage.ready(), (await stage.post(BALANCE)).status], [503, 200])
  const receipt = stage.begin(rpc('eth_sendRawTransactionSync', ['0x01']))
  await stage.clock.advance(50)
  stage.master.respond = stage.replica.respond = never
  const waiting = [
    stage.begin(rpc('eth_getCode', BALANCE.params)),
    stage.begin(rpc('txpool_status')),
    stage.begin(BALANCE, { headers: { 'x-min-block': '200' } }),
    stage.begin(BALANCE, { headers: { 'x-session': '999-999-far/1' } }),
  ]
  const batch = stage.begin([rpc('eth_sendRawTransaction', ['0x02']), BALANCE])
  await stage.clock.advance(10)
  void stage.gateway.answerWaiting()
  await stage.clock.advance(260)
  const { error } = (await receipt).json
  assert.deepEqual([error.code, error.data], [4, HASH])
  for (const { status, json } of await Promise.all(waiting))
    assert.deepEqual([status, json.error.message], [503, 'server is shutting down, try again'])
  const codes = (await batch).json.map((one: { error: { code: number } }) => one.error.code)
  assert.deepEqual(codes, [-32002, -32005])
  // These were still waiting at the gate.
  const { json, ms } = await stage.post([rpc('eth_sendRawTransaction', ['0x03']), BALANCE])
  assert.deepEqual([json[0].error.code, json[1].error.code, ms], [-32005, -32005, 0])
})

test('/ready stays 200 while the node stands in for a missing feed, as the table of conditions says', async () => {
  await using stage = await cluster({ isInGroup: true })
  await stage.clock.advance(2_000)
  await stage.replica.port.close()
  await startStubReplica({ address: 'r0:1', feed: 'second', at: headAt(1) }, stage)
  await stage.clock.advance(30_000)
  const { conditions, service } = stage.gateway.status()
  assert.ok(conditions.includes('gateway/feed-missing'))
  assert.deepEqual([service, await stage.ready()], ['through the node', 200])
  // A gateway does not consult the table. Only the lack of a lease fails its check whatever else works.
  assert.deepEqual(
    GATEWAY_CONDITIONS.filter((code) => notReadyReason([code]) !== undefined),
    ['gateway/no-lease', 'gateway/voters-gone'],
  )
})

test('/ready?replica=full fails while another replica is complete, but not the one in this process', async () => {
  const respond = () => ({ result: '0x1' })
  await using stage = await cluster({ replicas: [{ respond }, { respond }], hasLocal: true })
  const [own, other] = stage.replicas
  const ready = async () => {
    await stage.clock.advance(600)
    return [await stage.ready('?replica=full'), await stage.ready()]
  }
  assert.deepEqual(await ready(), [200, 200])

  await own?.port.close()
  assert.deepEqual(await ready(), [503, 200])

  // The gateway still serves through the node.
  await other?.port.close()
  assert.deepEqual(await ready(), [200, 200])
  assert.equal(await stage.ready('?replica=yes'), 400)
})
