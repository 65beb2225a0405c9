import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fromRlp, type Hex, toRlp } from 'viem'
import '#test/support/wasm.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'
import type { StubMaster, StubResponse } from '#gateway/testing/stub-master.ts'
import { block, type StubReplica } from '#gateway/testing/stub-replica.ts'
import { createForwarder } from '#master/forwarding/forwarder.ts'
import { SentTransactions } from '#master/forwarding/sent-transactions.ts'
import { masterLimits } from '#master/limits.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { sized } from '#test/support/size.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { toForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import { transactionHash } from './raw-transaction.ts'

const RECEIPT = 'eth_getTransactionReceipt'
const SEND = 'eth_sendRawTransaction'
/** The feed's start block. */
const START = 103

interface Transaction {
  readonly raw: string
  readonly hash: string
  readonly nonce: number
}

const wallet = new Wallet('poller')
const to = wallet.address
const toTransaction = (raw: string, nonce: number) => ({ raw, nonce, hash: transactionHash([raw]) as string })
const signed = async (nonce: number, more = {}) =>
  toTransaction(await wallet.sign({ to, nonce, ...more }), nonce)
/** Two rivals for each nonce. Nonce 0 was used before the feed, and nonce 1 after it. */
const ALL = await Promise.all(
  [0, 0, 1, 1, 2, 2, 3, 3, 4, 4].map((nonce, i) => signed(nonce, { value: BigInt(i) })),
)
const [OLD, , EARLY, , NEW, RIVAL] = ALL as [
  Transaction,
  Transaction,
  Transaction,
  Transaction,
  Transaction,
  Transaction,
]

interface Block extends BlockRef {
  readonly parent?: Block
  /** The sender's transactions up to this block, in nonce order. */
  readonly included: readonly (Transaction & { readonly number: number })[]
}

/** A chain with one sender, and the nodes' view of it. */
class Chain {
  readonly blocks = new Map<string, Block>()
  head: Block = { ...block(START - 2), included: [{ ...OLD, number: 50 }] }
  finalized = block(80)
  /** The calls that have reached a node, except for the shared reads of its head (node-head.test.ts). */
  readonly calls: { readonly method: string; readonly params: readonly unknown[] }[] = []
  /** How a node responds to a transaction whose nonce is used. */
  onUsedNonce: 'nonce too low' | 'already known' | 'accept' = 'nonce too low'
  /** If set, replicas forward the receipts that they find, for this reason. */
  unencodable: 'client_only' | 'no_rules' | undefined

  readonly #pool = new Set<unknown>()

  constructor() {
    for (const transaction of [undefined, undefined, EARLY, undefined]) this.build(transaction)
  }

  build(transaction?: Transaction, parent = this.head): void {
    const number = parent.number + 1
    const added = transaction?.nonce === parent.included.length ? [{ ...transaction, number }] : []
    const { hash } = block(1_000 + this.blocks.size)
    this.head = { number, hash, parent, included: [...parent.included, ...added] }
    this.blocks.set(hash, this.head)
  }

  receipt(hash: unknown, at = this.head) {
    const found = at.included.find((each) => each.hash === String(hash).toLowerCase())
    return found ? { blockNumber: `0x${found.number.toString(16)}` } : null
  }

  count(method: string): number {
    return this.calls.filter((call) => call.method === method).length
  }

  respond(method: string, params: readonly unknown[]): StubResponse {
    if (method !== 'eth_getBlockByNumber' || params[0] !== 'latest') this.calls.push({ method, params })
    const [first, second] = params as [string, { readonly blockHash?: string }]
    if (method.includes('_send')) {
      const isUsed = (ALL.find(({ raw }) => raw === first)?.nonce ?? Infinity) < this.head.included.length
      this.#pool.add(transactionHash(params))
      const isRejected = isUsed && this.onUsedNonce !== 'accept'
      return isRejected
        ? { error: { code: -32000, message: this.onUsedNonce } }
        : { result: transactionHash(params) }
    }
    if (method === RECEIPT) return { result: this.receipt(first) }
    if (method === 'eth_getTransactionByHash')
      return { result: this.receipt(first) ?? (this.#pool.has(first) ? { blockNumber: null } : null) }
    if (method === 'eth_getTransactionCount')
      return { result: `0x${this.blocks.get(second.blockHash as string)?.included.length}` }
    let at = this.head
    while (at.number > Number(first)) at = at.parent as Block
    return { result: { hash: at.hash, number: `0x${at.number.toString(16)}` } }
  }
}

/** Starts two gateways, two masters with real forwarders, a relay that accepts anything, and a replica for each first block. */
async function rig({ firstBlocks = [START + 1], preconfirmations = false, hasUpstream = false } = {}) {
  const chain = new Chain()
  let position = 0
  const context = () => {
    const {
      head: { number, hash },
      finalized,
    } = chain
    return { position: ++position, head: { number, hash }, safe: finalized, finalized }
  }
  const at = context()
  const upstream: StubMaster['respond'] = (method, params) =>
    method === 'eth_chainId' ? { result: '0x539' } : chain.respond(method, params)
  const stage = await openHarness({
    replicas: firstBlocks.map((chainFrom) => ({ respond: () => undefined, chainFrom, at })),
    masters: [() => undefined, () => undefined],
    relay: [(_, params) => ({ result: transactionHash(params) })],
    ...(hasUpstream && { upstream: [upstream] }),
    preconfirmations,
  })
  const respondFrom =
    (chainFrom: number): StubReplica['respond'] =>
    async (body, { head: { head } }) => {
      const at = chain.blocks.get(head.hash) as Block
      const calls = JSON.parse(fromUtf8(body))
      const items = [calls].flat().map(({ id, method, params }): ResponseItem => {
        const text = (result: unknown): string => JSON.stringify({ jsonrpc: '2.0', id, result })
        if (method === 'eth_getTransactionCount')
          return { kind: 'responded', json: text(`0x${at.included.length}`) }
        const receipt = chain.receipt(params[0], at)
        const reason = Number(receipt?.blockNumber) >= chainFrom ? chain.unencodable : 'old_block'
        if (reason === undefined) return { kind: 'responded', json: text(receipt) }
        return {
          kind: 'forward',
          reason: toForwardReason(reason),
          blocks: [],
          otherwise: text(null),
        }
      })
      return { batch: Array.isArray(calls), items, block: head }
    }
  for (const [i, replica] of stage.replicas.entries()) replica.respond = respondFrom(firstBlocks[i] as number)
  const restart = (index: number): void => {
    const master = stage.masters[index] as StubMaster
    master.forward = createForwarder({
      client: { request: async (method, params) => chain.respond(method, params) },
      callsMax: 64,
      clientState: () => 'connected',
      chain: () => ({
        head: chain.head,
        floor: block(Math.max(START, chain.finalized.number)),
        startBlockNumber: START,
        clientNumber: chain.head.number,
      }),
      metrics: createMasterMetrics(createMeterRegistry()),
    })
  }
  for (const index of [0, 1]) restart(index)
  const gateways = [stage, await stage.addGateway()] as const
  const call = async (gateway: 0 | 1, method: string, ...params: unknown[]) => {
    const { json } = await gateways[gateway].post(rpc(method, params))
    return json.error?.message ?? json.result
  }
  const publish = async (): Promise<void> => {
    const next = context()
    for (const replica of stage.replicas) replica.apply(next)
    await stage.clock.advance(50)
  }
  return { ...stage, chain, call, publish, restart }
}

test('a receipt poll is exact, and reaches a node only if no master can rule out the old blocks', async () => {
  const seen = { proven: 0, replaced: 0, old: 0 }
  for (let seed = 0; seed < sized(12, 400); seed++) {
    const random = createPrng(seed)
    const hasShortHistory = seed % 3 === 0
    const chainFrom = hasShortHistory ? START + 3 : START + 1
    await using stage = await rig({ firstBlocks: [chainFrom] })
    const { chain, call } = stage
    chain.onUsedNonce = random.pick(['nonce too low', 'already known', 'accept'] as const)
    /** For each master, the transactions that it has seen, and whether their nonces were unused then. */
    const records = [new Map<Transaction, boolean>(), new Map<Transaction, boolean>()]
    for (let step = 0; step < 40; step++) {
      const next = ALL.filter(({ nonce }) => nonce === chain.head.included.length)
      const known = records.flatMap((record) => [...record.keys()])
      const transaction = random.pick(
        random.pick([ALL, next, known, known].filter(({ length }) => length > 0)),
      )
      const gateway = random.pick([0, 1] as const)
      const isUnused = transaction.nonce >= chain.head.included.length
      const action = random.pick([
        'send',
        'send',
        'poll',
        'poll',
        'poll',
        'block',
        'reorg',
        'restart',
      ] as const)
      if (action === 'send') {
        const method = random.pick([SEND, `${SEND}Conditional`, 'drover_sendPrivateRawTransaction'])
        await call(gateway, method, transaction.raw)
        for (const record of records) record.set(transaction, isUnused || record.get(transaction) === true)
      } else if (action === 'restart') {
        const index = random.between(0, 1)
        stage.restart(index)
        records[index]?.clear()
      } else if (action === 'poll') {
        const before = chain.calls.length
        const expected = chain.receipt(transaction.hash)
        const hash = random.chance(0.2) ? `0x${transaction.hash.slice(2).toUpperCase()}` : transaction.hash
        assert.deepEqual(await call(gateway, RECEIPT, hash), expected, `seed ${seed}, step ${step}`)
        const wasNew = !hasShortHistory && records.some((record) => record.get(transaction))
        const isRecorded = records.some((record) => record.has(transaction))
        if (isRecorded && Number(expected?.blockNumber) < chainFrom) seen.old++
        if (!wasNew && !(isRecorded && isUnused)) continue
        const reached = chain.calls.slice(before).filter(({ method }) => !/_send|Count$/.test(method))
        assert.deepEqual(reached, [], `seed ${seed}, step ${step}`)
        if (expected === null) seen[isUnused ? 'proven' : 'replaced']++
      } else {
        const { head } = chain
        const mayReorg = action === 'reorg' && head.number > Math.max(chainFrom - 1, chain.finalized.number)
        const parent = mayReorg ? (head.parent as Block) : head
        chain.build(
          random.pick([undefined, ...ALL.filter(({ nonce }) => nonce === parent.included.length)]),
          parent,
        )
        if (random.chance(0.15)) chain.finalized = { number: parent.number, hash: parent.hash }
        await stage.publish()
      }
    }
  }
  assert.ok(Math.min(...Object.values(seen)) >= 3, JSON.stringify(seen))
})

test('transactions of every type cost a node one read for each sender, and their polls nothing', async () => {
  await using stage = await rig()
  const { chain, call } = stage
  // The harness accepts no body as large as a blob, so the sidecar is emptied.
  const [blobBody] = fromRlp(`0x${(await wallet.blobTransaction({ to, nonce: 4 })).slice(4)}`) as Hex[]
  const decodable = [
    await signed(2, { type: 'legacy' }),
    await signed(3, { type: 'eip2930', accessList: [] }),
    toTransaction(`0x03${toRlp([blobBody as Hex, '0x01', [], [], []]).slice(2)}`, 4),
    await signed(5, { type: 'eip7702', authorizationList: [await wallet.authorize(to)] }),
  ]
  const unknownType = toTransaction('0x76c3010203', 0)
  for (const { raw, hash } of [...decodable, unknownType]) {
    await call(0, SEND, raw)
    const before = chain.calls.length
    for (const gateway of [1, 0] as const) assert.equal(await call(gateway, RECEIPT, hash), null)
    assert.deepEqual(await call(0, 'drover_transactionStatus', hash), { status: 'pending', lane: 'public' })
    assert.deepEqual(chain.calls.slice(before), [])
  }
  assert.deepEqual([chain.count('eth_getTransactionCount'), chain.count('eth_getTransactionByHash')], [2, 2])
})

test('a node sees neither the bytes nor the hash of a private transaction, and other callers get no status', async () => {
  await using stage = await rig()
  const { chain, call } = stage
  await call(0, 'drover_sendPrivateRawTransaction', NEW.raw)
  for (const gateway of [1, 0] as const) assert.equal(await call(gateway, RECEIPT, NEW.hash), null)
  assert.deepEqual(await call(0, 'drover_transactionStatus', NEW.hash), {
    status: 'pending',
    lane: 'private',
  })
  assert.deepEqual(new Set(chain.calls.map(({ params }) => params[0])), new Set([wallet.address]))
  const { json } = await stage.post(rpc('drover_transactionStatus', [NEW.hash]), { remote: '192.0.2.9' })
  assert.deepEqual(json.result, { status: 'unknown' })
})

test('restarted masters learn a transaction again from a poll at its gateway, and from a rebroadcast', async () => {
  await using stage = await rig()
  const { chain, call } = stage
  await call(0, SEND, NEW.raw)
  for (const index of [0, 1]) stage.restart(index)
  for (const gateway of [0, 1] as const) assert.equal(await call(gateway, RECEIPT, NEW.hash), null)
  for (const index of [0, 1]) stage.restart(index)
  await stage.clock.advance(1_000)
  chain.build()
  await stage.publish()
  assert.equal(await call(1, RECEIPT, NEW.hash), null)
  assert.equal(chain.count(RECEIPT), 0)
})

test('a poll stays off the node in the batch that sends its transaction, and while a master is paused', async () => {
  await using stage = await rig()
  const { json } = await stage.post([rpc('eth_blockNumber'), rpc(SEND, [NEW.raw]), rpc(RECEIPT, [NEW.hash])])
  assert.equal(json[2].result, null)
  stage.transport.stall('m0:1')
  const paused = await stage.post(rpc(RECEIPT, [NEW.hash]))
  assert.deepEqual([paused.json.result, stage.chain.count(RECEIPT)], [null, 0])
  assert.ok(paused.ms < 50, `${paused.ms} ms`)
  assert.deepEqual(await stage.call(1, RECEIPT, OLD.hash), stage.chain.receipt(OLD.hash))
})

test('the lookup of an old receipt waits neither for a distant master nor for long-stalled ones', async () => {
  await using stage = await rig({ hasUpstream: true })
  const { chain, clock, transport } = stage
  const timeOfLookup = async (): Promise<number> => {
    const before = chain.calls.length
    const { json, ms } = await stage.post(rpc(RECEIPT, [OLD.hash]))
    assert.deepEqual(json.result, chain.receipt(OLD.hash))
    assert.equal(chain.calls.slice(before).filter(({ params }) => params[0] === OLD.hash).length, 1)
    return ms
  }
  transport.delay('m1:1', 75)
  transport.cut('m1:1')
  transport.heal('m1:1')
  await clock.advance(3_000)
  const withDistant = await timeOfLookup()
  for (const address of ['m0:1', 'm1:1']) transport.stall(address)
  await clock.advance(2_100)
  const withStalled = await timeOfLookup()
  assert.ok(withDistant < 50 && withStalled < 1_000, `${withDistant} and ${withStalled} ms`)
})

test('a poll waits out a short pause of all masters', async () => {
  await using stage = await rig()
  const { clock, transport } = stage
  await stage.call(0, SEND, NEW.raw)
  for (const address of ['m0:1', 'm1:1']) transport.stall(address)
  await clock.advance(1_000)
  clock.after(500, () => transport.heal('m1:1'))
  assert.deepEqual([await stage.call(1, RECEIPT, NEW.hash), stage.chain.count(RECEIPT)], [null, 0])
})

test('a receipt that a replica finds but cannot encode is not null while a replica with more blocks is down', async () => {
  await using stage = await rig({ firstBlocks: [START + 4, START + 1, 10] })
  const { chain, call } = stage
  await call(0, SEND, NEW.raw)
  for (const transaction of [NEW, undefined]) chain.build(transaction)
  await stage.publish()
  stage.transport.stall('r2:1')
  await stage.clock.advance(1_000)
  for (const reason of ['client_only', 'no_rules'] as const) {
    chain.unencodable = reason
    // Either of the other two replicas may get the call first.
    for (let i = 0; i < 8; i++)
      assert.deepEqual(await call(1, RECEIPT, NEW.hash), chain.receipt(NEW.hash), reason)
  }
})

test('while the node stands in, a poll is answered at the served head, even if the chain has left it', async () => {
  await using stage = await rig()
  const { chain, call } = stage
  const pending = ALL.at(-1) as Transaction
  for (const { raw } of [NEW, pending]) await call(0, SEND, raw)
  chain.build(NEW)
  await stage.publish()
  stage.transport.stall('r0:1')
  await stage.clock.advance(1_000)
  const before = chain.calls.length
  for (let i = 0; i < 3; i++) assert.equal(await call(1, RECEIPT, pending.hash), null)
  assert.deepEqual(
    chain.calls.slice(before).map(({ method }) => method),
    ['eth_getTransactionCount', 'eth_getTransactionCount'],
  )
  assert.deepEqual(await call(1, RECEIPT, NEW.hash), chain.receipt(NEW.hash))

  // The finalized chain lacks the transaction, but the served one has it.
  chain.build(undefined, chain.head.parent)
  chain.finalized = chain.head
  for (const index of [0, 1]) stage.restart(index)
  await call(0, SEND, NEW.raw)
  assert.notEqual(await call(1, RECEIPT, NEW.hash), null)
})

test('with preconfirmations, a poll gets the receipt that only the node has', async () => {
  await using stage = await rig({ preconfirmations: true })
  await stage.call(0, SEND, RIVAL.raw)
  stage.chain.build(RIVAL)
  assert.deepEqual(await stage.call(0, RECEIPT, RIVAL.hash), { blockNumber: '0x6a' })
})

test("a caller that floods a master's record displaces only its own transactions", async () => {
  const head = block(START)
  const sent = new SentTransactions({
    chain: () => ({ head, floor: head, startBlockNumber: START, clientNumber: START }),
    request: async () => ({ result: '0x0' }),
  })
  const senderNonce = { from: wallet.address, nonce: 0 }
  const has = (hash: string) => sent.provesAbsence({ hash, chainFrom: START + 1, head, finalized: 0 })
  const { sentTransactionsMax, sentTransactionsPerCallerMax } = masterLimits
  sent.record({ hash: 'honest', senderNonce }, 1)
  for (let i = 0; i <= sentTransactionsMax.value; i++) sent.record({ hash: `${i}`, senderNonce }, 2)
  const oldestKept = sentTransactionsMax.value + 1 - sentTransactionsPerCallerMax.value
  assert.deepEqual(await Promise.all(['honest', `${oldestKept - 1}`, `${oldestKept}`].map(has)), [
    true,
    false,
    true,
  ])
})
