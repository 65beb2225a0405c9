/** The node's pool decides what is a duplicate and what is dropped (decision 81). The masters' forwarders are real. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'
import { block } from '#gateway/testing/stub-replica.ts'
import { Fault } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { createForwarder } from '#master/forwarding/forwarder.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { transactionHash } from './raw-transaction.ts'
import type { SendOptions } from './send.ts'

const wallet = new Wallet('sender')
const RAW = await wallet.sign({ to: wallet.address })
const HASH = transactionHash([RAW])
const SEND = rpc('eth_sendRawTransaction', [RAW])
const NONCE = rpc('eth_getTransactionCount', [wallet.address, 'pending'])
const STATUS = rpc('drover_transactionStatus', [HASH])
const KNOWN = 'already known'

/** A node that knows of one transaction at most. */
class Node {
  place: 'nowhere' | 'pool' | 'block' = 'nowhere'
  isUp = true
  connection = 1
  sends = 0
  afterAccepting = (): void => {}

  handle(method: string): RpcOutcome {
    const has = this.place !== 'nowhere'
    if (method === NONCE.method) return { result: has ? '0x1' : '0x0' }
    if (method === 'eth_getBlockByNumber') return { result: { ...block(105), number: '0x69' } }
    if (method !== SEND.method)
      return { result: has ? { blockNumber: this.place === 'block' ? '0x69' : null } : null }
    this.sends++
    if (has) return { error: { code: -32000, message: this.place === 'pool' ? KNOWN : 'nonce too low' } }
    this.place = 'pool'
    this.afterAccepting()
    return { result: HASH }
  }
}

async function rig(nodes: readonly Node[], sends: SendOptions = {}, delayMs = (_node: Node) => 0) {
  const chain: { receipt: object | null } = { receipt: null }
  const respond = (method: string, [, tag]: readonly unknown[]) => {
    if (method === 'eth_getTransactionReceipt') return { result: chain.receipt }
    return tag === 'latest' ? { result: '0x0' } : undefined
  }
  const stage = await openHarness({
    replicas: [{ respond }],
    masters: nodes.map(() => () => undefined),
    sends,
  })
  const startMaster = (master: (typeof stage.masters)[number], i: number): void => {
    const node = nodes[i] as Node
    const forward = createForwarder({
      client: { request: (method) => stage.clock.sleep(delayMs(node)).then(() => node.handle(method)) },
      callsMax: 64,
      clientState: () => (node.isUp ? 'connected' : 'unreachable'),
      connectionId: () => node.connection,
      metrics: createMasterMetrics(createMeterRegistry()),
    })
    master.forward = async (lent, work) => {
      const body = lent.slice()
      await stage.clock.sleep(delayMs(node))
      return forward(body, work)
    }
  }
  stage.masters.forEach(startMaster)
  const outcomeOf = ({ json }: Awaited<ReturnType<typeof stage.post>>) => json.result ?? json.error.message
  return {
    ...stage,
    chain,
    clearMasterRecords: () => stage.masters.forEach(startMaster),
    call: (body: object) => stage.post(body).then(outcomeOf),
    start: (body: object) => stage.begin(body).then(outcomeOf),
  }
}

test('exactly one of three equal payments succeeds, in whatever order they reach the nodes', async () => {
  for (let seed = 0; seed < 30; seed++) {
    const prng = createPrng(`payments ${seed}`)
    const nodes = Array.from({ length: 1 + (seed % 3) }, () => new Node())
    await using stage = await rig(nodes, {}, () => prng.between(0, 4))
    const outcomes = Promise.all([SEND, SEND, SEND].map(stage.start))
    await stage.clock.advance(500)
    assert.deepEqual((await outcomes).map(String).sort(), [HASH, KNOWN, KNOWN], `seed ${seed}`)
  }
})

test('a transaction that the nodes had before the request gets their error, unless sends are idempotent', async () => {
  for (const [place, error] of [
    ['pool', KNOWN],
    ['block', 'nonce too low'],
  ] as const)
    for (const idempotentSends of [false, true]) {
      await using stage = await rig(
        [0, 1].map(() => Object.assign(new Node(), { place })),
        { idempotentSends },
      )
      assert.equal(await stage.call(SEND), idempotentSends ? HASH : error)
    }
})

test('a duplicate that comes by gossip or from a retry of the gateway counts as accepted', async () => {
  for (const place of ['pool', 'block'] as const)
    for (const [count, fast, isLost] of [
      [1, 0, true],
      [2, 0, false],
      [2, 1, false],
      [2, 0, true],
      [2, 1, true],
    ] as const) {
      const nodes = Array.from({ length: count }, () => new Node())
      const source = nodes[fast] as Node
      source.afterAccepting = () => {
        for (const node of nodes) node.place = place
        if (isLost) throw new Fault('master/client-timeout', 'the response was lost')
      }
      await using stage = await rig(nodes, {}, (node) => (node === source ? 0 : 4))
      const outcome = stage.start(SEND)
      // A gateway retries once the node has gone down and come back.
      for (const state of ['unreachable', 'connected'] as const) {
        await stage.clock.advance(100)
        const master = stage.masters[fast] ?? assert.fail()
        master.client = { ...master.client, state }
        master.changed()
      }
      await stage.clock.advance(1_500) // also for the rebroadcast to the node that has returned
      assert.equal(await outcome, HASH, JSON.stringify({ place, count, fast, isLost }))
    }
})

test('a node gets a transaction once, and again only after it has restarted', async () => {
  const steady = new Node()
  const late = Object.assign(new Node(), { isUp: false })
  await using stage = await rig([steady, late])
  const sendsAfterBlocks = async (): Promise<number[]> => {
    for (let i = 0; i < 3; i++) await stage.grow(1_000)
    return [steady.sends, late.sends]
  }
  assert.equal(await stage.call(SEND), HASH)
  assert.deepEqual(await sendsAfterBlocks(), [1, 0])
  late.isUp = true
  assert.deepEqual(await sendsAfterBlocks(), [1, 1])
  steady.place = late.place = 'nowhere'
  late.connection++
  assert.equal(await stage.call(NONCE), '0x1', 'a restart does not free the nonce')
  assert.deepEqual(await sendsAfterBlocks(), [1, 2])
})

test('a node that has missed a transaction gets it even if the head stands still', async () => {
  const steady = new Node()
  const late = Object.assign(new Node(), { isUp: false })
  await using stage = await rig([steady, late])
  assert.equal(await stage.call(SEND), HASH)
  await stage.clock.advance(20_000)
  late.isUp = true
  await stage.clock.advance(20_000)
  assert.deepEqual([steady.sends, late.sends], [1, 1])
})

test('a transaction that the node has dropped stays dropped and frees its nonce, until a caller sends it again', async () => {
  for (const [query, expected] of [
    [NONCE, '0x0'],
    [STATUS, { status: 'dropped', lane: 'public' }],
  ] as const) {
    const node = new Node()
    await using stage = await rig([node])
    await stage.call(SEND)
    node.place = 'nowhere'
    await stage.grow(4_000)
    stage.clearMasterRecords()
    for (let i = 0; i < 2; i++) await stage.grow(4_000)
    assert.deepEqual([await stage.call(query), node.sends], [expected, 1])
    assert.deepEqual([await stage.call(SEND), await stage.call(NONCE)], [HASH, '0x1'])
  }
})

test("eth_sendRawTransactionSync waits for the caller's timeout up to a maximum, beyond the request timeout", async () => {
  for (const [sends, timeoutMs, waited] of [
    [{}, 250, '250ms'],
    [{}, null, '20s'],
    [{}, 90_000, '1m0s'],
    [{ txSyncTimeoutMs: 3_000 }, null, '3s'],
    [{ txSyncTimeoutMaxMs: 1_500 }, 5_000, '1.5s'],
  ] as const) {
    await using stage = await rig([new Node()], sends)
    const outcome = stage.start(rpc('eth_sendRawTransactionSync', [RAW, timeoutMs]))
    await stage.clock.advance(62_000)
    assert.equal((await outcome).split("wasn't processed in ")[1], waited)
  }
  await using stage = await rig([new Node()])
  const outcome = stage.start(rpc('eth_sendRawTransactionSync', [RAW, 55_000]))
  await stage.clock.advance(36_000)
  stage.chain.receipt = { status: '0x1' }
  await stage.grow(1_000)
  assert.deepEqual(await outcome, stage.chain.receipt)
})
