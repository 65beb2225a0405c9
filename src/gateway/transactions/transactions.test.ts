import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { toCallerKey } from '#base/lib/fairness/caller-key.ts'
import { openHarness, rpc, type StubHandler } from '#gateway/testing/harness.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { UNSTREAMED_BYTES_MAX } from '#cluster/link/codec/response.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { ENDED_MAX, TransactionTracker } from './tracker.ts'
import { transactionHash } from './raw-transaction.ts'
import { toGethError } from '#ethereum/rpc/dialect/client-errors.ts'
import { parseCosts } from '#gateway/rate-limit/costs.ts'
import { forwardingError } from '#gateway/calls/policy.ts'

const wallet = new Wallet('sender')
const hashOf = (raw: unknown) => toHex(keccak256(fromHex(String(raw))))
const rejecting = (message: string) => () => ({ error: { code: -32000, message } })

function signed(nonce: number, value = 1n): Promise<string> {
  wallet.nonce = nonce
  return wallet.sign({ to: wallet.address, value })
}

/** A node that accepts each transaction and drops it at once. */
function forgetful(got: unknown[], pendingNonce = '0x0'): StubHandler {
  return (method, [raw]) => {
    if (method === 'eth_sendRawTransaction') return got.push(raw) ? { result: hashOf(raw) } : undefined
    return { result: method === 'eth_getTransactionCount' ? pendingNonce : null }
  }
}

async function rig(masters: StubHandler[], relay: StubHandler[] = []) {
  const chain = { nonce: '0x0' }
  const respond: StubHandler = (method, [, tag]) => {
    if (method === 'eth_getTransactionReceipt') return { result: null }
    return tag === 'latest' ? { result: chain.nonce } : undefined
  }
  const stage = await openHarness({ replicas: [{ respond }], masters, relay })
  const call = async (method: string, params: unknown[], remote = '192.0.2.1') => {
    const { json } = await stage.post(rpc(method, params), { remote })
    return json.result ?? json.error.message
  }
  return {
    ...stage,
    chain,
    call,
    nonce: (remote?: string) => call('eth_getTransactionCount', [wallet.address, 'pending'], remote),
    status: (raw: string, remote?: string) => call('drover_transactionStatus', [hashOf(raw)], remote),
  }
}

test('the pending nonce is the highest of all pools, and counts tracked transactions up to the first gap', async () => {
  // geth counts a transaction only a moment after it has accepted it.
  const slow: StubHandler = (method, params) =>
    method === 'eth_getTransactionByHash'
      ? { result: { blockNumber: null } }
      : forgetful([], '0x3')(method, params)
  await using stage = await rig([forgetful([], '0x1'), slow])
  assert.equal(await stage.nonce(), '0x3')
  for (const nonce of [3, 4, 6]) await stage.call('eth_sendRawTransaction', [await signed(nonce)])
  assert.equal(await stage.nonce(), '0x5')
  for (const master of stage.masters)
    master.respond = (method) =>
      method === 'eth_getTransactionCount' ? { result: '0x3' } : rejecting('insufficient funds')()
  await stage.grow(1_000)
  assert.equal(await stage.nonce(), '0x3', 'a transaction that all nodes refuse leaves its nonce free')
})

test('a rejection is not final while another node may have accepted the transaction', async () => {
  for (const [rejection, expected] of [
    ['txpool is full', /try again/],
    ['nonce too low', /nonce too low/],
  ] as const) {
    await using stage = await rig([rejecting(rejection), () => undefined])
    assert.match(await stage.call('eth_sendRawTransaction', [await signed(0)]), expected)
  }
})

test('a transaction that no node has accepted fails with a retryable error', async () => {
  await using stage = await rig([() => undefined, () => undefined])
  const { status, json } = await stage.post(rpc('eth_sendRawTransaction', [await signed(0)]))
  assert.deepEqual([status, json.result, json.error?.code], [503, undefined, -32005])
})

test('a transaction is rebroadcast until its sender or a block replaces it', async () => {
  const got: unknown[] = []
  await using stage = await rig([forgetful(got)])
  const first = await signed(0)
  const second = await signed(0, 2n)
  assert.deepEqual(await stage.status(first), { status: 'unknown' })
  for (const raw of [first, second]) await stage.call('eth_sendRawTransaction', [raw])
  await stage.grow(1_000)
  assert.deepEqual(await stage.status(first), {
    status: 'replaced',
    lane: 'public',
    replacedBy: hashOf(second),
  })
  assert.deepEqual(await stage.status(second), { status: 'pending', lane: 'public' })
  stage.chain.nonce = '0x1'
  await stage.grow(1_000)
  assert.equal((await stage.status(second)).status, 'replaced')
  assert.deepEqual(got, [first, second, second])
})

const CONDITIONAL_METHODS = [
  'eth_sendRawTransactionConditional',
  'bor_sendRawTransactionConditional',
  'base_sendRawTransactionValidity',
]

test('a conditional transaction reaches every node once, with its conditions, and a failed condition keeps its code', async () => {
  for (const method of CONDITIONAL_METHODS) {
    const got: unknown[] = []
    const accepting: StubHandler = (name, params) =>
      name.includes('_send') && got.push([name, params]) ? { result: hashOf(params[0]) } : { result: null }
    await using stage = await rig([accepting, accepting])
    const params = [await signed(0), { blockNumberMax: 9 }]
    assert.equal(await stage.call(method, params), hashOf(params[0]))
    await stage.grow(1_000)
    assert.deepEqual(got, [
      [method, params],
      [method, params],
    ])
    for (const error of [
      { code: -32003, message: 'out of block range. err: current block number 10 is greater than 9' },
      {
        code: -32005,
        message: 'limit exceeded. err: number of slots/accounts in KnownAccounts 1001 exceeds 1000',
      },
    ]) {
      assert.deepEqual(toGethError(method, error), error)
      for (const master of stage.masters) master.respond = () => ({ error })
      assert.deepEqual((await stage.post(rpc(method, params))).json.error, error)
    }
  }
})

test('the patterns that cover eth_sendRawTransaction also cover its conditional variants', () => {
  for (const method of CONDITIONAL_METHODS) {
    assert.equal(parseCosts(['eth_sendRawTransaction=77']).get(method), 77)
    assert.equal(forwardingError({ method, params: [] }, [{}]), undefined)
    for (const pattern of ['eth_sendRawTransaction', 'eth_send*', method])
      assert.match(
        forwardingError({ method, params: [] }, [{ denyMethods: [pattern] }])?.message ?? '',
        /denied/,
      )
  }
})

test('the most informative of several rejections is returned, and no status is invented without a node', async () => {
  await using stage = await rig([rejecting('txpool is full'), rejecting('insufficient funds')])
  const raw = await signed(0)
  assert.equal(await stage.call('eth_sendRawTransaction', [raw]), 'insufficient funds')
  for (const master of stage.masters) master.respond = () => undefined
  assert.match(await stage.status(raw), /try again/)
})

/** A node whose pool accepts all transactions, or none. */
function pool(takes: 'all' | 'none'): StubHandler {
  const raws = new Map<unknown, unknown>()
  return (method, [param]) => {
    if (method === 'eth_getTransactionByHash')
      return { result: raws.has(String(param).toLowerCase()) ? { blockNumber: null } : null }
    if (method !== 'eth_sendRawTransaction') return { result: raws.get(param) ?? '0x' }
    if (takes === 'none') return rejecting('txpool is full')()
    raws.set(hashOf(param), param)
    return { result: hashOf(param) }
  }
}

test('a lookup finds a transaction that is in only one pool, even if it came through another gateway', async () => {
  for (const masters of [
    [pool('none'), pool('all')],
    [pool('all'), pool('none')],
  ]) {
    await using stage = await rig(masters)
    const own = await signed(0)
    const other = await signed(1)
    await stage.call('eth_sendRawTransaction', [own])
    for (const master of masters) await master('eth_sendRawTransaction', [other])
    for (const raw of [own, other]) {
      assert.deepEqual(await stage.call('eth_getTransactionByHash', [hashOf(raw)]), { blockNumber: null })
      for (const method of ['eth_getRawTransactionByHash', 'debug_getRawTransaction'])
        assert.equal(await stage.call(method, [hashOf(raw)]), raw)
    }
  }
})

test('a flood of unknown hashes goes to one master, and does not hide transactions that this gateway accepted', async () => {
  await using stage = await rig([pool('none'), pool('all')])
  const searchesMax = gatewayLimits.txPoolSearchesMax.value
  const raw = await signed(0)
  await stage.call('eth_sendRawTransaction', [raw])
  const lookUp = (hash: string) => rpc('eth_getTransactionByHash', [hash])
  const flood = Array.from({ length: searchesMax + 50 }, () => lookUp(hashOf('0x')))
  const requestCount = () => stage.masters.flatMap(({ received }) => received).length
  const before = requestCount()
  await stage.post(flood)
  assert.equal(requestCount() - before, flood.length + searchesMax)
  const { json } = await stage.post(lookUp(`0x${hashOf(raw).slice(2).toUpperCase()}`))
  assert.deepEqual(json.result, { blockNumber: null })
  await stage.clock.advance(1_000)
  const later = requestCount()
  await stage.post(lookUp(hashOf('0x')))
  assert.equal(requestCount() - later, 2, 'the next second has a new budget')
})

test('a hung node delays a lookup only briefly', async () => {
  const working = pool('all')
  await using stage = await rig([() => new Promise(() => {}), working])
  const raw = await signed(0)
  await working('eth_sendRawTransaction', [raw])
  const found = await stage.post(rpc('eth_getRawTransactionByHash', [hashOf(raw)]))
  const unknown = await stage.post(rpc('eth_getTransactionByHash', [hashOf('0x')]))
  assert.deepEqual([found.json.result, unknown.json.result], [raw, null])
  assert(found.ms < 300, `${found.ms} ms`)
  assert(unknown.ms < 550, `${unknown.ms} ms`)
  await stage.call('eth_sendRawTransaction', [raw])
  const sent = await stage.post(rpc('eth_getRawTransactionByHash', [hashOf(raw)]))
  assert.equal(sent.json.result, raw)
  assert(sent.ms < 50, `a transaction that was sent through the gateway took ${sent.ms} ms`)
})

test('a slow node that lacks a transaction does not cancel the lookup at the one that has it', async () => {
  const slow =
    (ms: number, result: unknown): StubHandler =>
    () =>
      stage.clock.sleep(ms).then(() => ({ result }))
  await using stage = await rig([slow(300, null), slow(100, '0x01')])
  assert.equal(await stage.call('eth_getRawTransactionByHash', [hashOf('0x01')]), '0x01')
})

const lacking: StubHandler = () => ({ error: { code: -32601, message: 'the method does not exist' } })

test('a node that lacks the method does not end the search of a slower pool', async () => {
  const working = pool('all')
  const slow: StubHandler = (...call) => stage.clock.sleep(600).then(() => working(...call))
  await using stage: Awaited<ReturnType<typeof rig>> = await rig([lacking, slow])
  const raw = await signed(0)
  await working('eth_sendRawTransaction', [raw])
  assert.equal(await stage.call('eth_getRawTransactionByHash', [hashOf(raw)]), raw)
})

test('a transaction is not reported as absent if one node lacks the method and the other is down', async () => {
  await using stage = await rig([lacking, () => undefined])
  const lookUp = rpc('eth_getRawTransactionByHash', [hashOf('0x')])
  const { json } = await stage.post(Array(gatewayLimits.txPoolSearchesMax.value + 1).fill(lookUp))
  for (const { error } of json) assert.match(error.message, /try again/, 'within the budget and over it')
  Object.assign(stage.masters[1] ?? {}, { client: { state: 'unreachable', number: 0, behind: 0 } })
  await stage.clock.advance(1_000)
  assert.match(await stage.call(lookUp.method, [hashOf('0x')]), /try again/, 'also if it is not asked')
})

test('no lookup reports a transaction as absent without a node', async () => {
  await using stage = await rig([() => undefined, () => undefined])
  for (const method of ['eth_getTransactionByHash', 'eth_getRawTransactionByHash', 'debug_getRawTransaction'])
    assert.match(await stage.call(method, [hashOf('0x')]), /try again/)
})

test('a private transaction is sent and resent only to relays, and is visible only to its sender', async () => {
  const atMaster: unknown[] = []
  const atRelay: unknown[] = []
  await using stage = await rig([forgetful(atMaster)], [() => undefined, forgetful(atRelay)])
  const raw = await signed(0)
  assert.equal(await stage.call('drover_sendPrivateRawTransaction', [raw]), hashOf(raw))
  await stage.grow(12_000)
  assert.deepEqual([atMaster, atRelay], [[], [raw, raw]])
  assert.deepEqual(
    [await stage.nonce(), await stage.status(raw)],
    ['0x1', { status: 'pending', lane: 'private' }],
  )
  assert.deepEqual(
    [await stage.nonce('192.0.2.2'), await stage.status(raw, '192.0.2.2')],
    ['0x0', { status: 'unknown' }],
  )
})

test('a transaction of an unknown type reaches the node and the relays', async () => {
  const atMaster: unknown[] = []
  const atRelay: unknown[] = []
  await using stage = await rig([forgetful(atMaster)], [forgetful(atRelay)])
  const open = '0x7ac20102'
  const secret = '0x7ac20103'
  assert.equal(await stage.call('eth_sendRawTransaction', [open]), hashOf(open))
  assert.equal(await stage.call('drover_sendPrivateRawTransaction', [secret]), hashOf(secret))
  assert.match(await stage.call('drover_sendPrivateRawTransaction', ['0x02c20102']), /not a signed/)
  assert.deepEqual([atMaster, atRelay], [[open], [secret]])
})

test('a private transaction is rejected, not sent publicly, if no relay works', async () => {
  for (const relays of [[], [() => undefined]]) {
    await using stage = await rig([forgetful([])], relays)
    assert.match(await stage.call('drover_sendPrivateRawTransaction', [await signed(0)]), /no private relay/)
    assert.deepEqual(stage.masters[0]?.received, [])
  }
})

test('the response headers list the masters that received a transaction, and none if it was not sent', async () => {
  await using stage = await rig([forgetful([])])
  const headersOf = async (method: string) => {
    const { headers } = await stage.post(rpc(method, [await signed(0)]), {
      headers: { 'x-drover-explain': '1' },
    })
    return [headers['x-drover-forwarded'], headers['x-drover-explain']]
  }
  assert.deepEqual(await headersOf('eth_sendRawTransaction'), ['1', 'sent to the node of master at m0:1'])
  assert.deepEqual(await headersOf('drover_sendPrivateRawTransaction'), [undefined, 'served by the gateway'])
})

test('transactionHash excludes the sidecar of a blob transaction', () => {
  const sidecar = encodeRlp([decodeRlp(fromHex('0xc20102')), [new Uint8Array(64)], [], []])
  assert.equal(transactionHash([`0x03${toHex(sidecar).slice(2)}`]), hashOf('0x03c20102'))
})

test('a fast rejection does not mask a slow acceptance', async () => {
  const slow: StubHandler = (_, [raw]) => stage.clock.sleep(400).then(() => ({ result: hashOf(raw) }))
  await using stage = await rig([slow, rejecting('txpool is full')])
  const raw = await signed(0)
  assert.equal(await stage.call('eth_sendRawTransaction', [raw]), hashOf(raw))
})

test('a public transaction replaces a private one, and another caller can neither take it over nor evict it', () => {
  const tracker = new TransactionTracker(createVirtualClock())
  const senderNonce = { from: wallet.address, nonce: 0 }
  tracker.accept({ hash: 'swap', senderNonce, lane: 'private', callerKey: 1 }, '0x')
  tracker.accept({ hash: 'cancel', senderNonce, lane: 'public', callerKey: 1 }, '0x')
  assert.equal(tracker.find('swap', 1)?.status, 'replaced')
  tracker.accept({ hash: 'cancel', senderNonce, lane: 'private', callerKey: 2 }, '0x')
  for (let i = 0; i < 1_100; i++)
    tracker.accept({ hash: `${i}`, senderNonce: undefined, lane: 'public', callerKey: 2 }, '0x')
  assert.deepEqual([tracker.find('cancel', 1)?.status, tracker.count], ['pending', 1_024])
})

test('the status of a public transaction does not reveal the private one that replaced it', () => {
  const tracker = new TransactionTracker(createVirtualClock())
  const senderNonce = { from: wallet.address, nonce: 0 }
  tracker.accept({ hash: 'open', senderNonce, lane: 'public', callerKey: 1 }, '0x')
  tracker.accept({ hash: 'secret', senderNonce, lane: 'private', callerKey: 1 }, '0x')
  const shown = tracker.find('open', 2)
  assert(shown?.status === 'replaced')
  assert.equal(shown.replacedBy, undefined)
})

test('a receipt that is large enough to be streamed ends the wait for it', async () => {
  const receipt = { logs: 'x'.repeat(2 * UNSTREAMED_BYTES_MAX) }
  await using stage = await openHarness({
    replicas: [{ respond: () => ({ result: receipt }) }],
    masters: [forgetful([])],
  })
  const { json } = await stage.post(rpc('eth_sendRawTransactionSync', [await signed(0)]))
  assert.equal(json.result?.logs.length, receipt.logs.length)
})

test('a master receives the identity of the caller with each read, search and transaction', async () => {
  await using stage = await rig([forgetful([])])
  await stage.post(rpc('txpool_status'))
  await stage.nonce()
  await stage.call('eth_sendRawTransaction', [await signed(0)])
  assert.deepEqual(stage.masters[0]?.callers, new Set([toCallerKey('192.0.2.1')]))
})

test('one head move finishes all mined transactions, even while rebroadcasting the others is slow', async () => {
  const raws = Array.from({ length: 200 }, (_, i) => toHex(Uint8Array.of(1, i)))
  const mined = new Set<unknown>(raws.slice(100).map(hashOf))
  await using stage = await openHarness({
    replicas: [{ respond: (_, [hash]) => ({ result: mined.has(hash) ? {} : null }) }],
    masters: [forgetful([])],
  })
  const waiting = () => stage.gateway.status().pendingTransactions
  await stage.post(raws.map((raw) => rpc('eth_sendRawTransaction', [raw])))
  for (const master of stage.masters)
    master.respond = (_, [raw]) => stage.clock.sleep(100).then(() => ({ result: hashOf(raw) }))
  await stage.grow(1_000)
  assert.equal(waiting(), 100)
  for (const raw of raws) mined.add(hashOf(raw))
  await stage.grow(1_000)
  assert.equal(waiting(), 0)
  await stage.clock.advance(100)
})

test('a transaction that its sender replaces during a round is not rebroadcast in that round', async () => {
  const got: unknown[] = []
  const client = forgetful(got)
  await using stage = await rig([client])
  const first = await signed(0)
  const second = await signed(1)
  const replacement = await signed(1, 2n)
  for (const raw of [first, second]) await stage.call('eth_sendRawTransaction', [raw])
  for (const master of stage.masters)
    master.respond = (method, params) => {
      const response = client(method, params)
      return params[0] === first ? stage.clock.sleep(200).then(() => response) : response
    }
  await stage.grow(1_000)
  await stage.call('eth_sendRawTransaction', [replacement])
  await stage.clock.advance(1_000)
  assert.deepEqual(got, [first, second, first, replacement])
})

test('TransactionTracker evicts the oldest finished transaction over its limit', () => {
  const tracker = new TransactionTracker(createVirtualClock())
  const senderNonce = { from: wallet.address, nonce: 0 }
  for (let i = 0; i < ENDED_MAX + 2; i++)
    tracker.accept({ hash: `${i}`, senderNonce, lane: 'public', callerKey: 1 }, '0x')
  assert.deepEqual([tracker.find('0', 1)?.status, tracker.find('1', 1)?.status], [undefined, 'replaced'])
})

test('the dump of a TransactionTracker restores statuses, rejections, owners and ages', async () => {
  const clock = createVirtualClock()
  const tracker = new TransactionTracker(clock)
  const accept = (hash: string, nonce: number, lane: 'public' | 'private') =>
    tracker.accept({ hash, senderNonce: { from: wallet.address, nonce }, lane, callerKey: 1 }, `0x${hash}`)
  accept('replaced', 0, 'public')
  accept('public', 0, 'public')
  accept('private', 1, 'private')
  accept('rejected', 2, 'public')
  tracker.apply({ kind: 'rebroadcast', hash: 'rejected', rejection: 'underpriced' })
  await clock.advance(60_000)

  const copy = new TransactionTracker(clock)
  for (const change of tracker.dump()) copy.apply(change)

  const viewOf = (one: TransactionTracker) =>
    [1, 2].map((callerKey) => [
      one.nextNonce({ from: wallet.address, nonce: 0 }, callerKey),
      ['replaced', 'public', 'private', 'rejected'].map((hash) => ({
        ...one.find(hash, callerKey),
        sentMs: 0,
      })),
    ])
  assert.deepEqual(viewOf(copy), viewOf(tracker))
})

test('TransactionTracker drops an expired transaction and frees its nonce', async () => {
  const clock = createVirtualClock()
  const tracker = new TransactionTracker(clock)
  const senderNonce = { from: wallet.address, nonce: 0 }
  tracker.accept({ hash: 'old', senderNonce, lane: 'public', callerKey: 1 }, '0x')
  await clock.advance(gatewayLimits.trackedTransactionTtlMs.value)
  assert.equal(tracker.pending().length, 1)
  await clock.advance(1)
  assert.deepEqual(tracker.pending(), [])
  assert.deepEqual([tracker.find('old', 1)?.status, tracker.nextNonce(senderNonce, 1)], ['dropped', 0])
})

test('every method that returns the next nonce counts a private transaction', async () => {
  const client: StubHandler = (method, params) =>
    method === 'eth_fillTransaction' ? { result: params[0] } : forgetful([])(method, params)
  await using stage = await rig([client], [forgetful([])])
  await stage.call('drover_sendPrivateRawTransaction', [await signed(0)])
  const from = wallet.address
  assert.equal(await stage.call('eth_getTransactionCount', [from, { blockNumber: 'pending' }]), '0x1')
  const filled = (fields: object) => stage.call('eth_fillTransaction', [fields])
  assert.deepEqual(await filled({ from }), { from, nonce: '0x1' })
  assert.deepEqual(await filled({ nonce: null, From: from, Nonce: null }), { from, nonce: '0x1' })
  for (const unchanged of [{ from, nonce: '0x7' }, {}, { from: 'nobody' }])
    assert.deepEqual(await filled(unchanged), unchanged)
})

test('sending fails with a retryable error if no node or relay is available', async () => {
  await using stage = await rig([() => undefined], [() => undefined])
  for (const call of [
    rpc('eth_getTransactionCount', [wallet.address, 'pending']),
    rpc('eth_fillTransaction', [{ from: wallet.address }]),
    rpc('drover_sendPrivateRawTransaction', [await signed(0)]),
  ]) {
    const { status, json } = await stage.post(call)
    assert.deepEqual([status, json.error.code], [503, -32005], call.method)
  }
})

test('a lookup skips a node that is still indexing transactions', async () => {
  const indexing = rejecting('transaction indexing is in progress')
  const lookUp = async (masters: StubHandler[]) => {
    await using stage = await rig(masters)
    return (await stage.post(rpc('eth_getTransactionByHash', [hashOf(await signed(0))]))).json
  }
  assert.equal((await lookUp([indexing, forgetful([])])).result, null)
  assert.equal((await lookUp([forgetful([]), indexing])).result, null)
  assert.match((await lookUp([indexing])).error.message, /indexing/)
})

test("a pool method with invalid parameters gets geth's error, even if the node would accept them", async () => {
  await using stage = await rig([() => ({ result: '0x1' })])
  for (const [method, params, message] of [
    ['eth_sendRawTransaction', ['01'], /without 0x prefix/],
    ['eth_sendRawTransaction', [[1]], /non-string/],
    ['eth_sendRawTransaction', ['0x01', 1], /too many arguments/],
    ['txpool_contentFrom', ['12'.repeat(20)], /without 0x prefix/],
    ['txpool_status', [1], /too many arguments/],
  ] as const) {
    const { json } = await stage.post(rpc(method, [...params]))
    assert.equal(json.error?.code, -32602, method)
    assert.match(json.error.message, message)
  }
})
