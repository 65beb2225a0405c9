/** A node decides for a sender only once it has received that sender's pending transactions (decision 81). */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import type { Clock } from '#base/io/clock.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'
import { block } from '#gateway/testing/stub-replica.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { trackClientAge } from '#master/forwarding/client-age.ts'
import { createForwarder } from '#master/forwarding/forwarder.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { identifyTransaction } from './raw-transaction.ts'

const UNDERPRICED = 'replacement transaction underpriced'
/** There are more senders than two ordinary rounds of rebroadcasts cover. */
const WALLETS = Array.from({ length: 140 }, (_, i) => new Wallet(`sender ${i}`))
const signAll = (value: bigint, nonce: number) =>
  Promise.all(WALLETS.map((wallet) => wallet.sign({ to: wallet.address, value, nonce })))
const FIRST = await signAll(1n, 0)
const RIVALS = await signAll(2n, 0)
const NEXT = await signAll(1n, 1)

/** A node that has no peers, and keeps the first transaction for each sender and nonce. */
class Node {
  readonly pool = new Map<string, string>()
  readonly received: string[] = []
  /** The errors with which it rejects certain transactions. */
  readonly errors = new Map<string, { readonly code: number; readonly message: string }>()
  state: 'connected' | 'unreachable' = 'connected'
  connection = 1

  handle(method: string, params: readonly unknown[]): RpcOutcome {
    if (method !== 'eth_sendRawTransaction') return { result: { ...block(105), number: '0x69' } }

    const raw = String(params[0])
    this.received.push(raw)
    const error = this.errors.get(raw)
    if (error !== undefined) return { error }

    const { hash, senderNonce } = identifyTransaction(params) ?? assert.fail('not a transaction')
    const key = JSON.stringify(senderNonce)
    const holder = this.pool.get(key)
    if (holder !== undefined)
      return { error: { code: -32000, message: holder === hash ? 'already known' : UNDERPRICED } }
    this.pool.set(key, hash)
    return { result: hash }
  }
}

/** Starts a gateway and two nodes with real forwarders. The head stands still. */
async function rig(release: 'current' | '0.3.0' = 'current') {
  const nodes = [new Node(), new Node()] as const
  const ages = new Map<Node, () => number>()
  const clientAgeAt = (i: number, clock: Clock): (() => number) => {
    const node = nodes[i] as Node
    const ageMs = trackClientAge(() => node.state === 'connected', clock)
    ages.set(node, ageMs)
    return ageMs
  }

  const respond = (method: string) => ({ result: method === 'eth_getTransactionReceipt' ? null : '0x0' })
  const stage = await openHarness({
    replicas: [{ respond }],
    masters: nodes.map(() => () => undefined),
    clientAgeAt: release === 'current' ? clientAgeAt : undefined,
  })
  const masterOf = (node: Node) => stage.masters[nodes.indexOf(node)] ?? assert.fail()
  const startForwarder = (node: Node): void => {
    masterOf(node).forward = createForwarder({
      client: { request: async (method, params) => node.handle(method, params) },
      callsMax: 128,
      clientState: () => node.state,
      connectionId: () => node.connection,
      metrics: createMasterMetrics(createMeterRegistry()),
    })
  }
  for (const node of nodes) startForwarder(node)
  await stage.clock.advance(6_000) // until neither node counts as having just returned

  const setState = async (node: Node, state: Node['state']): Promise<void> => {
    const master = masterOf(node)
    node.state = state
    node.connection++
    ages.get(node)?.()
    master.client = { ...master.client, state }
    master.changed()
    await stage.clock.advance(5)
  }

  /** Breaks the links to a node's master, and waits until gateways have opened new ones. */
  const breakLinks = async (node: Node): Promise<void> => {
    const { address } = masterOf(node).port
    stage.transport.cut(address)
    stage.transport.heal(address)
    await stage.clock.advance(1_500)
  }

  /** Restarts a node's master, which loses its record and counts its connections from the start. */
  const restartMaster = async (node: Node): Promise<void> => {
    node.state = 'unreachable'
    ages.get(node)?.()
    node.state = 'connected'
    node.connection = 1
    startForwarder(node)
    await breakLinks(node)
  }

  /** Sends transactions at once, and returns their distinct outcomes. */
  const send = async (raws: readonly string[], post = stage.post): Promise<string[]> => {
    const { json } = await post(raws.map((raw, id) => rpc('eth_sendRawTransaction', [raw], id)))
    const replies = json as { readonly error?: { readonly message: string } }[]
    return [...new Set(replies.map(({ error }) => error?.message ?? 'accepted'))]
  }
  return { ...stage, nodes, setState, breakLinks, restartMaster, send }
}

test('a node that returns accepts no second payment with the same nonce, through any gateway', async () => {
  for (const release of ['current', '0.3.0'] as const)
    for (const waitMs of [0, 5_500])
      for (const isOtherGateway of [false, true]) {
        await using stage = await rig(release)
        const other = await stage.addGateway()
        const [steady, late] = stage.nodes
        await stage.setState(late, 'unreachable')
        assert.deepEqual(await stage.send(FIRST), ['accepted'])

        await stage.setState(late, 'connected')
        await stage.clock.advance(waitMs)
        const outcomes = await stage.send(RIVALS, isOtherGateway ? other.post : stage.post)
        assert.deepEqual(outcomes, [UNDERPRICED], JSON.stringify({ release, waitMs, isOtherGateway }))

        await stage.clock.advance(2_000)
        assert.deepEqual(late.pool, steady.pool)
      }
})

test('a gateway that starts during or just after an outage also knows that the node has returned', async () => {
  for (const starts of ['during', 'after']) {
    await using stage = await rig()
    const [, late] = stage.nodes
    await stage.setState(late, 'unreachable')
    const early = starts === 'during' ? await stage.addGateway() : undefined
    await stage.send(FIRST)

    // The first gateway cannot deliver what the node has missed.
    for (const raw of FIRST) late.errors.set(raw, { code: -32005, message: 'too many requests' })
    await stage.setState(late, 'connected')
    const other = early ?? (await stage.addGateway())
    assert.deepEqual(await stage.send(RIVALS, other.post), [UNDERPRICED], starts)
  }
})

test('a gateway that has never reached a node rebroadcasts before that node decides', async () => {
  await using stage = await rig()
  const [, late] = stage.nodes
  await stage.setState(late, 'unreachable')
  const other = await stage.addGateway()
  await stage.send(FIRST, other.post)

  await stage.setState(late, 'connected')
  await stage.clock.advance(5_500)
  assert.deepEqual(await stage.send(RIVALS), [UNDERPRICED])
})

test('a gateway that has only lost its link asks the same node first as the others do', async () => {
  await using stage = await rig()
  const [, cut] = stage.nodes
  await stage.breakLinks(cut)
  const other = await stage.addGateway()

  // A transaction that only one node knows shows which node has decided.
  for (const raw of FIRST) cut.errors.set(raw, { code: -32000, message: UNDERPRICED })
  const outcomes = new Set<string>()
  for (const raw of FIRST.slice(0, 16)) {
    const [first] = await stage.send([raw])
    const [second] = await stage.send([raw], other.post)
    assert.equal(first === UNDERPRICED, second === UNDERPRICED)
    outcomes.add(String(first))
  }
  assert.deepEqual(outcomes, new Set(['accepted', UNDERPRICED]))
})

test('a node that restarts together with its master gets the pending transactions again, once', async () => {
  for (const release of ['current', '0.3.0'] as const) {
    await using stage = await rig(release)
    const [steady, restarted] = stage.nodes
    await stage.send(FIRST)
    await stage.clock.advance(100)

    restarted.pool.clear()
    restarted.received.length = 0
    await stage.restartMaster(restarted)
    await stage.clock.advance(20_000)
    assert.equal(restarted.received.length, FIRST.length, release)
    assert.deepEqual(restarted.pool, steady.pool)
    assert.deepEqual(await stage.send(RIVALS), [UNDERPRICED])
  }
})

test('the only usable node decides at once, after it has got what it missed or lost', async () => {
  for (const hasLostPool of [false, true]) {
    await using stage = await rig()
    const [gone, late] = stage.nodes
    if (!hasLostPool) await stage.setState(late, 'unreachable')
    await stage.send(FIRST.slice(0, 8))
    await stage.setState(gone, 'unreachable')
    await stage.setState(late, 'unreachable')
    late.pool.clear()
    await stage.setState(late, 'connected')

    const startMs = stage.clock.nowMs()
    assert.deepEqual(await stage.send(RIVALS.slice(0, 8)), [UNDERPRICED])
    assert.ok(stage.clock.nowMs() - startMs < 400)
  }
})

test('a node that was too busy for a transaction does not decide on its nonce', async () => {
  for (const isStillBusy of [false, true]) {
    await using stage = await rig()
    const [, busy] = stage.nodes
    for (const raw of FIRST) busy.errors.set(raw, { code: -32005, message: 'too many requests' })
    assert.deepEqual(await stage.send(FIRST.slice(0, 16)), ['accepted'])

    if (!isStillBusy) busy.errors.clear()
    assert.deepEqual(await stage.send(RIVALS.slice(0, 16)), [UNDERPRICED])
  }
})

test('a node that cannot be given an earlier transaction decides if it is the last', async () => {
  await using stage = await rig()
  const [gone, busy] = stage.nodes
  for (const raw of FIRST) busy.errors.set(raw, { code: -32005, message: 'too many requests' })
  await stage.send(FIRST.slice(0, 8))
  await stage.setState(gone, 'unreachable')

  assert.deepEqual(await stage.send(NEXT.slice(0, 8)), ['accepted'])
})

test('a transaction that a node rejects counts as received', async () => {
  await using stage = await rig()
  const [, strict] = stage.nodes
  const first = FIRST.slice(0, 16)
  for (const raw of first) strict.errors.set(raw, { code: -32000, message: 'txpool is full' })
  await stage.send(first)
  assert.deepEqual(await stage.send(NEXT.slice(0, 16)), ['accepted'])

  strict.received.length = 0
  assert.deepEqual(await stage.send(NEXT.slice(0, 16)), ['already known'])
  assert.deepEqual(
    strict.received.filter((raw) => first.some((one) => one === raw)),
    [],
  )
})
