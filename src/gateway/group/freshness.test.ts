import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { sessionDeps, SocketSession } from '#ethereum/rpc/subscriptions/socket/socket-session.ts'
import { createTestSocket, UPGRADE } from '#ethereum/rpc/subscriptions/testing/test-socket.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createDirectory } from '#cluster/link/directory.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openScope } from '#base/lib/scope.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { startGateway } from '#gateway/gateway.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'
import { startStubMaster } from '#gateway/testing/stub-master.ts'
import {
  block,
  echoHead,
  headAt,
  SECRET,
  type StubReplica,
  startStubReplica,
} from '#gateway/testing/stub-replica.ts'
import { resultText } from '#ethereum/rpc/server/errors.ts'
import { GATEWAY_DEFAULTS } from '#gateway/testing/defaults.ts'

/**
 * Starts a gateway at block 105 that serves one request at a time.
 *
 * @param anvilAt the head of an attached anvil node
 */
async function rig(anvilAt?: number) {
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  const addresses = ['a:1', 'b:1', 'c:1']
  const replicas = await Promise.all(
    addresses.map((address) => startStubReplica({ address, at: headAt(5) }, { transport, clock })),
  )
  const limits = { bodyBytesMax: 10_000, requestTimeMaxMs: 5_000, callerRequestsMax: 9, requestsQueuedMax: 9 }
  if (anvilAt !== undefined) {
    const master = await startStubMaster('m:1', { transport, clock, isDevNode: true })
    master.respond = (method) =>
      method === 'eth_getBlockByNumber' ? { result: { number: `0x${anvilAt.toString(16)}` } } : undefined
  }
  const directory = createDirectory({ replica: addresses, master: anvilAt === undefined ? [] : ['m:1'] })
  const gateway = startGateway(
    { ...GATEWAY_DEFAULTS, id: 'test', secret: SECRET, requestsInFlightMax: 1, ...limits },
    { transport, directory, clock, random: createPrng(1), log: silent, meter: createMeterRegistry() },
    openScope('test'),
  )
  await clock.advance(50)
  const post = async (more: Record<string, string>) => {
    const body = utf8('{"jsonrpc":"2.0","id":1,"method":"eth_blockNumber"}')
    const headers = { 'content-type': 'application/json', ...more }
    const response = gateway.handle({
      ...UPGRADE,
      method: 'POST',
      target: '/',
      headers,
      body,
      signal: new AbortController().signal,
    })
    await clock.advance(600)
    return response
  }
  const apply: StubReplica['apply'] = (head) => replicas.forEach((replica) => replica.apply(head))
  const answerBy = (response: StubReplica['respond']): void =>
    replicas.forEach((replica) => (replica.respond = response))
  /** Sends two messages at once, and returns the blocks of their responses. */
  const burst = async (tags: readonly unknown[] = ['latest', 'latest']): Promise<unknown[]> => {
    const socket = createTestSocket()
    new SocketSession(
      socket,
      gateway.sockets.gate.messagesOf(UPGRADE),
      sessionDeps(gateway.sockets),
      () => {},
    )
    for (const [id, tag] of tags.entries())
      socket.emitMessage({ jsonrpc: '2.0', id, method: 'eth_getBalance', params: ['0xaa', tag] })
    await clock.advance(600)
    return socket.received.map((one) => (one as { result: unknown }).result)
  }
  return { clock, replicas, post, apply, answerBy, burst }
}

test('a session is not served from the old branch at the same height', async () => {
  const ahead = await rig()
  const behind = await rig()
  const sibling = headAt(6, block(105, 1))
  ahead.apply(sibling)
  await ahead.clock.advance(10)
  const session = { 'x-session': String((await ahead.post({ 'x-session': 'new' })).headers['x-session']) }
  assert.equal((await behind.post(session)).status, 503)
  behind.clock.after(100, () => behind.apply(sibling))
  assert.equal((await behind.post(session)).headers['x-block-hash'], sibling.head.hash)
})

test('a session from another feed is compared by block number', async () => {
  const { post } = await rig()
  assert.equal((await post({ 'x-session': '105-999-far/1' })).status, 200)
  assert.equal((await post({ 'x-session': '106-1-far/1' })).status, 503)
})

test('a session from a recreated feed is accepted once its block is finalized', async () => {
  const { post } = await rig()
  const feed = String((await post({ 'x-session': 'new' })).headers['x-session']).replace('105-5-', '')
  assert.equal((await post({ 'x-session': `80-999-${feed}` })).status, 503)
  assert.equal((await post({ 'x-session': `79-999-${feed}` })).status, 200)
})

test('X-Max-Lag in blocks is measured from the highest block of any member', async () => {
  const { post, replicas, clock } = await rig()
  replicas[0]?.apply(headAt(8))
  await clock.advance(10)
  assert.deepEqual(
    [(await post({ 'x-max-lag': '3' })).status, (await post({ 'x-max-lag': '2' })).status],
    [200, 503],
  )
})

test('X-Max-Lag in seconds is measured from the timestamp of the head', async () => {
  const { post, answerBy, clock } = await rig()
  const json = resultText('1', `{"timestamp":"0x${Math.floor(clock.wallMs() / 1_000).toString(16)}"}`)
  answerBy(async (body, { head }) => ({ ...echoHead(body, head), items: [{ kind: 'responded', json }] }))
  await clock.advance(3_000)
  assert.deepEqual(
    [(await post({ 'x-max-lag': '5s' })).status, (await post({ 'x-max-lag': '2s' })).status],
    [200, 503],
  )
})

test('a malformed X-Session or X-Max-Lag header is rejected, not ignored', async () => {
  const { post } = await rig()
  for (const headers of [{ 'x-session': '12' }, { 'x-max-lag': '-1' }, { 'x-max-lag': '' }])
    assert.equal((await post(headers)).status, 400)
})

test('the messages of a burst share one block, even if the head moves between them', async () => {
  const { burst, answerBy, apply, clock } = await rig()
  answerBy(async (body, { head }) => {
    apply(headAt(6))
    await clock.sleep(20)
    return echoHead(body, head)
  })
  assert.deepEqual(
    [await burst(), await burst()],
    [
      [105, 105],
      [106, 106],
    ],
  )
})

test('a burst continues at the new head if its block is reorged out', async () => {
  const { burst, answerBy, apply } = await rig()
  answerBy(async (body, { head }) => {
    apply(headAt(6))
    return head.position === 5 ? { kind: 'notHeld' } : echoHead(body, head)
  })
  assert.deepEqual(await burst(), [106, 106])
})

test('with anvil, a read of latest moves from the block of its burst to the newer block of the dev node', async () => {
  const { burst, apply, clock } = await rig(106)
  clock.after(50, () => apply(headAt(6)))
  assert.deepEqual(await burst(['0x69', 'latest']), [105, 106])
})

test('freshness headers do not delay pool calls, but a batch that includes a read is rejected as a whole', async () => {
  const respond = () => ({ result: 'ok' })
  await using stage = await openHarness({ replicas: [{ respond }], masters: [respond] })
  for (const headers of [{ 'x-min-block': '999' }, { 'x-max-lag': '2' }, { 'x-session': '999-999-far/1' }]) {
    const alone = await stage.post(rpc('txpool_status'), { headers })
    assert.deepEqual([alone.json.result, alone.ms, alone.headers['x-session']], ['ok', 0, undefined])
  }
  const batch = [rpc('txpool_contentFrom'), rpc('eth_blockNumber')]
  assert.equal((await stage.post(batch, { headers: { 'x-max-lag': '2' } })).status, 503)
  assert.ok(!stage.masters[0]?.received.includes('txpool_contentFrom'))
})

test('with five blocks to a timestamp, every block is served in time, also after a replica has stalled', async () => {
  let timestamp = 0
  const respond = () => ({ result: { timestamp: `0x${timestamp.toString(16)}` } })
  await using cluster = await openHarness({
    replicas: [{ respond }, { respond }, { respond }],
    maxLag: { lagBlocks: Infinity, lagSeconds: 1 },
  })
  const { clock, replicas } = cluster
  for (let position = 6; position < 56; position++) {
    timestamp = Math.floor(clock.wallMs() / 1_000)
    for (const replica of position < 25 ? replicas : replicas.slice(1)) replica.apply(headAt(position))
    await clock.advance(150)
    const { json, ms } = await cluster.post(rpc('eth_blockNumber'))
    assert.equal(Number(json.result), headAt(position).head.number)
    assert.ok(ms <= 50, `${ms} ms`)
    await clock.advance(45)
  }
})
