/** Takes generated blocks of unknown chains and forks from a node's responses to a replica's. */
import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { fetchHeaderAt } from '#master/client/fetch.ts'
import { newHeadJson } from '#ethereum/rpc/encode/new-head.ts'
import { storeBlocks } from '#cluster/snapshot/restore/rebase.ts'
import { restoreStore } from '#cluster/snapshot/restore/restore.ts'
import { branchView } from '#store/branch-view.ts'
import { openStore } from '#store/open-store.ts'
import { GROUP_TRANSACTIONS } from '#store/rows/body-rows.ts'
import { trimFrame } from '#store/rows/trim-frame.ts'
import { withView } from '#store/store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { liveStore, step } from '#test/e2e/snapshot/live-store.ts'
import { memoryRepository } from '#test/e2e/snapshot/memory-objects.ts'
import { sized } from '#test/support/size.ts'
import { anyBlockShape, type BlockShape, buildBlock } from '#test/support/unknown-blocks.ts'
import {
  assertSameAnswers,
  assertServed,
  type ClientBlock,
  clientOf,
  FORWARDED,
  fetchFrom,
  frameOf,
  overFeed,
  replicaOn,
  storeWith,
} from '#test/support/without-rules.ts'

const { genesis, identity } = createChainBuilder()
const runs = { numRuns: sized(40, 600) }

function storeAfter(frame: Frame) {
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(identity, genesis)
  store.commit((writer) => writer.apply(frame))
  return store
}

const TRANSACTION: BlockShape['transactions'][number] = {
  kind: 'signed',
  type: 0,
  hasOwnHash: false,
  from: new Uint8Array(20).fill(1),
  transactionFields: {},
  receipt: 'plain',
  logs: [{ address: new Uint8Array(20), topics: [new Uint8Array(32)], data: Uint8Array.of(1) }],
  cumulativeGas: 21_000,
  gasUsed: 21_000,
  price: 20_000_000_000,
  contractAddress: null,
  receiptFields: {},
  numbersLogs: false,
}
/** A block in Prague's layout. */
const KNOWN: BlockShape = {
  knownFields: [0, 1, 2, 3, 4, 5],
  unknownFields: [],
  seal: 'mixHash',
  hasBloom: true,
  withdrawals: 'known',
  extraElements: [],
  hasBlockTimestamp: true,
  headerFields: {},
  logFields: {},
  transactions: [TRANSACTION],
}
const UNKNOWN_TRANSACTION = { ...TRANSACTION, kind: 'unknown type', receipt: 'extra fields' } as const
const build = (shape: Partial<BlockShape> = {}) => buildBlock({ ...KNOWN, ...shape }, genesis.header)

test('a replica responds as the node does for a block of any unknown shape, and undo returns its frame', async () => {
  const manyGroups = Array.from({ length: GROUP_TRANSACTIONS + 1 }, () => UNKNOWN_TRANSACTION)
  await fc.assert(
    fc.property(anyBlockShape, async (shape) => {
      const client = build(shape)
      const frame = await frameOf(client)
      assert.deepEqual(await fetchHeaderAt(clientOf(client), 1), frame.block.header)
      const store = storeAfter(frame)
      assert.ok(withView(store, (storeView) => storeView.isWithoutRules(1) && !storeView.isWithoutRules(0)))
      await assertSameAnswers(replicaOn(store), client)
      store.commit((writer) => {
        const { block, receipts, withoutRules, clientJson } = writer.undo()
        assert.deepEqual({ ...frame, block, receipts, withoutRules, clientJson }, frame)
      })
      const branch = () => ({ ...branchView(store.view(), [frame]) })
      await assertSameAnswers(replicaOn({ ...store, view: branch }), client, 'side')
    }),
    {
      ...runs,
      examples: [[{ ...KNOWN, extraElements: [Uint8Array.of(1, 2, 3)], transactions: manyGroups }]],
    },
  )
})

test('withdrawals of an unknown layout are served with every choice of optional header fields', async () => {
  for (let mask = 0; mask < 256; mask++) {
    const knownFields = [0, 1, 2, 3, 4, 5, 6, 7].filter((i) => mask & (1 << i))
    await assertServed(build({ knownFields, withdrawals: 'longer', transactions: [] }))
  }
})

test('a node cannot add withdrawals of an unknown layout without naming their root', async () => {
  const client = build({ knownFields: [0], seal: 'signature', extraElements: [Uint8Array.of(1)] })
  const block = { ...client.block, withdrawals: build().block['withdrawals'] }
  const { frame, ignored } = await fetchFrom({ ...client, block })
  assert.deepEqual(ignored, ['block.withdrawals'])
  assert.equal(frame.clientJson?.lacksWithdrawals, undefined)
})

test('a block is forwarded if the node has another name for the root of its withdrawals', async () => {
  const renamed = <T extends JsonObject>({ withdrawalsRoot, ...rest }: T) => ({
    ...rest,
    creditsRoot: withdrawalsRoot,
  })
  for (const withdrawals of ['known', 'longer'] as const) {
    const client = build({ withdrawals })
    const block = renamed(client.block)
    const header = renamed(client.header ?? {})
    const { frame: sent } = await fetchFrom({
      ...client,
      header,
      block: { ...block, transactions: client.block.transactions },
      neighbours: [{ ...block, number: '0x2' }],
    })
    const frame = overFeed(sent)
    const ask = replicaOn(storeAfter('reason' in frame ? assert.fail(frame.reason) : frame))
    assert.equal(await ask('eth_getBlockByNumber', 'latest', false), FORWARDED)
    assert.deepEqual(await ask('eth_getHeaderByNumber', 'latest'), header)
  }
})

test('a block of any unknown shape survives a snapshot, as a full restore and as a backfilled block', async () => {
  await fc.assert(
    fc.property(anyBlockShape, async (shape) => {
      const { take, store, repository } = await liveStore(1)
      const parent = withView(store, (storeView) => storeView.header(1)) ?? assert.fail()
      const client = buildBlock(shape, parent)
      const frame = await frameOf(client)
      store.commit((writer) => {
        writer.apply(frame)
        writer.setFinality({ safe: writer.head(), finalized: writer.head(), verified: writer.head() })
      })
      const manifest = await take()
      const deps = { repository, base: repository, compress: stored, step }
      for (const hasPlainKeys of [true, false]) {
        const kv = memoryKeyValue()
        const base = memoryRepository().repository
        await restoreStore({ ...manifest, hasPlainKeys }, { trie: false }, { ...deps, base, kv })
        const restored = openStore(kv, { compress: stored })
        const blockDeps = {
          ...deps,
          store: restored,
          commit: (change: Parameters<typeof restored.commit>[0]) => restored.commit(change) > 0,
          clock: { nowMs: () => 0, sleep: step },
        }
        await storeBlocks(manifest, blockDeps, new AbortController().signal)
        assert.deepEqual(
          withView(restored, (storeView) => [1, 2].map((number) => storeView.isWithoutRules(number))),
          [false, true],
        )
        await assertSameAnswers(replicaOn(restored), client)
      }
    }),
    { numRuns: sized(4, 100) },
  )
})

test('a block in a known layout needs no node JSON, and is rebuilt from JSON if the node has no raw forms', async () => {
  const client = build()
  const frame = await frameOf({ block: client.block, receipts: client.receipts })
  assert.deepEqual(frame.clientJson, { block: {}, header: {}, logs: {}, transactions: [{}], receipts: [{}] })
  await assertSameAnswers(replicaOn(storeWith(frame)), client)
})

test('a header with appended fields is rebuilt from JSON, and newHeads has those fields', async () => {
  const field = (value: number) => (name: string) =>
    [name, `0x${value}`, value ? Uint8Array.of(value) : new Uint8Array(0)] as const
  const client = build({
    knownFields: [0, 1, 2, 3, 4, 5, 6, 7],
    unknownFields: [
      [8, field(1)],
      [8, field(0)],
    ],
  })
  const sorted = Object.fromEntries(
    Object.entries(client.block).sort(([a], [b]) => a.localeCompare(b)),
  ) as ClientBlock['block']
  const frame = await frameOf({ block: sorted, receipts: client.receipts })
  const ask = replicaOn(storeAfter(trimFrame(frame, 'state')))
  const header = (await ask('eth_getHeaderByNumber', 'latest')) as Record<string, unknown>
  assert.deepEqual(JSON.parse(newHeadJson(header)), client.header)
})

const isUnproven = (error: unknown): boolean =>
  error instanceof Fault && /cannot prove the block/.test(error.message)

test('a change of any byte under a root is refused', async () => {
  // Its transaction cannot be rebuilt from JSON, which would prove the true block.
  const withOpaque = anyBlockShape.map((shape) => ({
    ...shape,
    extraElements: [],
    transactions: [...shape.transactions, UNKNOWN_TRANSACTION],
  }))
  const flipped = (hex: string, at: number, mask: number): Hex => {
    const bytes = fromHex(hex as Hex)
    return toHex(bytes.with(at % bytes.length, (bytes[at % bytes.length] as number) ^ mask))
  }
  await fc.assert(
    fc.property(withOpaque, fc.nat(), fc.integer({ min: 1, max: 255 }), async (shape, at, mask) => {
      const client = build(shape)
      const rawReceipts = client.rawReceipts.map((raw, i, { length }) =>
        i === at % length ? flipped(raw, at, mask) : raw,
      )
      await assert.rejects(fetchFrom({ ...client, raw: flipped(client.raw, at, mask) }), isUnproven)
      await assert.rejects(fetchFrom({ ...client, rawReceipts }), isUnproven)
    }),
    runs,
  )
})

test('hidden or added withdrawals, ommers and receipts are refused by a master and by a strict replica', async () => {
  const client = build({ transactions: [TRANSACTION, UNKNOWN_TRANSACTION] })
  const body = decodeRlp(fromHex(client.raw as Hex)) as readonly RlpItem[]
  const { withdrawals: _, withdrawalsRoot: __, ...hidden } = client.block
  for (const item of [
    body.with(3, []),
    body.slice(0, 3),
    body.with(3, new Uint8Array(0)),
    body.with(2, [body[0] as RlpItem]),
  ])
    for (const block of [client.block, hidden])
      await assert.rejects(fetchFrom({ ...client, block, raw: toHex(encodeRlp(item)) }), isUnproven)
  await assert.rejects(fetchFrom({ ...client, rawReceipts: client.rawReceipts.slice(1) }), isUnproven)
  const london = build({ knownFields: [0], transactions: [UNKNOWN_TRANSACTION] })
  const added = [...(decodeRlp(fromHex(london.raw as Hex)) as readonly RlpItem[]), body[3] as RlpItem]
  await assert.rejects(fetchFrom({ ...london, raw: toHex(encodeRlp(added)) }), isUnproven)

  const frame = await frameOf(client)
  const { block, receipts } = frame
  for (const [root, changed] of Object.entries({
    withdrawalsRoot: { block: { ...block, withdrawals: [] } },
    ommersHash: { block: { ...block, ommers: [block.header] } },
    transactionsRoot: { block: { ...block, transactions: block.transactions.toReversed() } },
    receiptsRoot: { receipts: receipts.toReversed() },
  }))
    assert.match((overFeed({ ...frame, ...changed }) as { reason: string }).reason, new RegExp(`^${root} is`))
})

test('neither a node nor a frame can change or hide a proven field', async () => {
  const client = build({ transactions: [{ ...TRANSACTION, receipt: 'extra fields' }] })
  const [transaction = {}] = client.block.transactions
  const [receipt = {}] = client.receipts
  const [log = {}] = receipt['logs'] as object[]
  const free = ['size', 'transactions', 'logs', 'gasUsed', 'effectiveGasPrice', 'contractAddress']
  // Each wrong value is one that the object has in another field, or would be believable there.
  const wrong = (json: object, added: object = {}) => ({
    ...Object.fromEntries(
      Object.keys(json).flatMap((name) => (free.includes(name) ? [] : [[name, '0x3ea']])),
    ),
    ...added,
  })
  const lies = {
    block: wrong(client.block, {
      hash: client.block['hash'],
      uncles: [],
      gasUsed: '0x9',
      slotNumber: '0x3ea',
    }),
    transaction: wrong(transaction, { authorizationList: [{}] }),
    receipt: wrong(receipt, { root: client.block['hash'] }),
    log: wrong(log),
  }
  const { frame, ignored } = await fetchFrom({
    ...client,
    header: { ...client.header, baseFeePerGas: '0x3eb', excessBlobGas: '0x3e9' },
    block: { ...client.block, ...lies.block, transactions: [{ ...transaction, ...lies.transaction }] },
    receipts: [{ ...receipt, ...lies.receipt, logs: [{ ...log, ...lies.log }] }],
  })
  assert.deepEqual(frame.clientJson, (await frameOf(client)).clientJson)
  for (const name of [
    'block.stateRoot',
    'header.baseFeePerGas',
    'transaction.from',
    'receipt.status',
    'log.data',
  ])
    assert.ok(ignored.includes(name), name)

  const optional = ['blockTimestamp', 'chainId', 'type', 'v']
  for (const change of [
    (set: Record<string, unknown>) => ({ set }),
    (set: object) => ({ omit: Object.keys(set).filter((name) => !optional.includes(name)) }),
  ]) {
    const clientJson = {
      block: change(lies.block),
      header: change(wrong(client.header ?? {})),
      logs: change(lies.log),
      transactions: [change(lies.transaction)],
      receipts: [change({ ...lies.receipt, logs: [] })],
    }
    await assertSameAnswers(replicaOn(storeWith({ ...(await frameOf(client)), clientJson })), client)
  }
})

test('a block is refused if the logs in a receipt of unknown layout are not those of its JSON', async () => {
  const client = build({ transactions: [{ ...TRANSACTION, receipt: 'nested' }] })
  const receipts = client.receipts.map((receipt) => ({ ...receipt, logs: [] }))
  await assert.rejects(fetchFrom({ ...client, receipts }), /logs found in receipt 0 differ/)
})

test('of a block that a newer master has executed, a replica forwards only what has unknown parts', async () => {
  const client = build({ transactions: [UNKNOWN_TRANSACTION] })
  const { block, receipts } = await frameOf(client)
  const frame = overFeed({ block, receipts })
  const ask = replicaOn(storeAfter('reason' in frame ? assert.fail(frame.reason) : frame))
  const hashes = client.block.transactions.map(({ hash }) => hash)
  assert.deepEqual(await ask('eth_getBlockByNumber', '0x1', false), { ...client.block, transactions: hashes })
  assert.deepEqual(await ask('eth_getLogs', { fromBlock: '0x1' }), client.receipts[0]?.['logs'])
  assert.equal(await ask('debug_getRawBlock', '0x1'), client.raw)
  assert.equal(await ask('eth_getBlockByNumber', '0x1', true), FORWARDED)
  assert.equal(await ask('eth_getTransactionReceipt', hashes[0]), FORWARDED)
})

test('a node cannot shadow a proven field by another spelling or by an alias', async () => {
  const deposit = { ...TRANSACTION, kind: 'deposit' } as const
  const client = build({ transactions: [TRANSACTION, deposit] })
  const shadows = (json: JsonObject, aliases: readonly string[]) => {
    const spellings = Object.keys(json).flatMap((name) => [
      name.toUpperCase(),
      name.replace('s', '\u017f'),
      name.replace('k', '\u212a'),
    ])
    return { ...Object.fromEntries([...spellings, ...aliases].map((name) => [name, '0x3ea'])), ...json }
  }
  const { frame } = await fetchFrom({
    ...client,
    header: shadows(client.header ?? {}, ['prevRandao']),
    block: {
      ...shadows(client.block, ['prevRandao']),
      transactions: client.block.transactions.map((one) => shadows(one, ['data', 'gasLimit', 'index'])),
    },
    receipts: client.receipts.map((one) => ({
      ...shadows(one, ['hash', 'index', 'Root']),
      logs: (one['logs'] as JsonObject[]).map((log) => shadows(log, ['index'])),
    })),
  })
  const honest = await frameOf(client)
  assert.deepEqual(frame.clientJson, honest.clientJson)
  const clientJson = {
    ...frame.clientJson,
    transactions: [{ set: { Value: '0x1' } }, frame.clientJson?.transactions[1]],
  }
  await assertSameAnswers(replicaOn(storeWith({ ...honest, clientJson } as Frame)), client)
  await assertServed(build({ transactions: [{ ...TRANSACTION, transactionFields: { data: '0x' } }] }))
})

test('a node cannot rename a deposit, nor add withdrawals beside a body element', async () => {
  const client = build({
    knownFields: [0],
    transactions: [{ ...TRANSACTION, kind: 'deposit' }],
    extraElements: [Uint8Array.of(1)],
  })
  const hash = toHex(new Uint8Array(32).fill(7))
  const { frame, ignored } = await fetchFrom({
    ...client,
    block: {
      ...client.block,
      withdrawals: [{}],
      transactions: client.block.transactions.map((one) => ({ ...one, hash })),
    },
  })
  assert.deepEqual(ignored, ['block.withdrawals', 'transaction.hash'])
  const transactions = frame.block.transactions.map((one) => ({ ...one, hash: fromHex(hash) }))
  assert.throws(
    () => overFeed({ ...frame, block: { ...frame.block, transactions } }),
    /does not have the hash/,
  )
})

test('JSON of another block, in another order or without bounds is refused', async () => {
  const transactions = [TRANSACTION, UNKNOWN_TRANSACTION, UNKNOWN_TRANSACTION]
  const client = build({ transactions })
  const other = build({ transactions, hasBloom: false })
  const listing = (transactions: readonly JsonObject[]) => ({ block: { ...client.block, transactions } })
  const [first = {}, second = {}] = client.block.transactions
  const renamed = { ...second, hash: other.block['hash'] }
  const lies: [RegExp, Partial<ClientBlock>][] = [
    [/header of another block/, { header: other.header }],
    [/receipts of another block/, { receipts: other.receipts }],
    [/transactions of another block/, listing(other.block.transactions)],
    [/receipts in another order/, { receipts: client.receipts.toReversed() }],
    [/transactions in another order/, listing([first, second, first])],
    [/transactions in another order/, listing([first, renamed, renamed])],
    [/transactions in another order/, listing([...client.block.transactions, first])],
    [/levels of nesting/, { header: { ...client.header, x: JSON.parse('['.repeat(1e5) + ']'.repeat(1e5)) } }],
    [/exceed \d+ bytes for its header/, { header: { ...client.header, x: 'x'.repeat(5e6) } }],
    [/exceed \d+ bytes/, { receipts: client.receipts.map((one) => ({ ...one, x: 'x'.repeat(90e6) })) }],
  ]
  for (const [reason, lie] of lies) await assert.rejects(fetchFrom({ ...client, ...lie }), reason)
})

test('once withdrawalsRoot has another meaning, blocks are published without withdrawals and forwarded', async () => {
  for (const withdrawals of ['empty', 'known'] as const) {
    const client = buildBlock({ ...KNOWN, withdrawals }, genesis.header, new Uint8Array(32).fill(1))
    const child = (of: ClientBlock) => ({ ...client, neighbours: [{ ...of.block, number: '0x2' }] })
    await assert.rejects(fetchFrom(client), isUnproven)
    await assert.rejects(fetchFrom(child(build())), isUnproven)
    const frame = await frameOf(child(client))
    assert.equal(frame.block.withdrawals, undefined)
    const ask = replicaOn(storeAfter(frame))
    assert.equal(await ask('eth_getBlockByNumber', 'latest', false), FORWARDED)
    assert.equal(await ask('debug_getRawBlock', '0x1'), FORWARDED)
    assert.deepEqual(await ask('eth_getHeaderByNumber', 'latest'), client.header)
    assert.deepEqual(await ask('eth_getBlockReceipts', 'latest'), client.receipts)
    await assert.rejects(
      fetchFrom({ ...child(client), raw: undefined, block: { ...client.block, transactions: [] } }),
      isUnproven,
    )
  }
  await assertServed(buildBlock({ ...KNOWN, withdrawals: 'empty' }, genesis.header, new Uint8Array(32)))
})

test('whatever would show a transaction outside the roots is forwarded', async () => {
  for (const transactions of [[], [TRANSACTION]]) {
    const client = build({ transactions })
    const hash = toHex(new Uint8Array(32).fill(7))
    const frame = await frameOf({
      ...client,
      block: { ...client.block, transactions: [...client.block.transactions, { hash }] },
      receipts: [...client.receipts, { transactionHash: hash }],
    })
    const store = storeAfter(frame)
    const ask = replicaOn(store)
    const calls = [
      ['eth_getBlockByNumber', '0x1', false],
      ['eth_getBlockReceipts', '0x1'],
      ['eth_getBlockTransactionCountByNumber', '0x1'],
      ['eth_getTransactionByBlockNumberAndIndex', '0x1', `0x${transactions.length}`],
      ['eth_getTransactionReceipt', hash],
      ['eth_getLogs', { blockHash: frame.block.header.hash }],
    ] as const
    for (const [method, ...params] of calls) assert.equal(await ask(method, ...params), FORWARDED, method)
    assert.equal(await ask('debug_getRawBlock', '0x1'), client.raw)

    store.commit((writer) => assert.deepEqual(writer.undo().clientJson, frame.clientJson))
    assert.equal(
      withView(store, (storeView) => storeView.transaction(fromHex(hash))),
      undefined,
    )
  }
})

test("newHeads has nulls for the fields of later forks only in a header of Ethereum's", () => {
  const added = ({ header = {} }: ClientBlock) =>
    Object.keys(JSON.parse(newHeadJson(header))).filter((name) => !(name in header))
  assert.deepEqual(added(build()), ['blockAccessListHash', 'slotNumber'])
  for (const shape of [
    { seal: 'signature' },
    { knownFields: [0, 5] },
    { headerFields: { timestampMs: '0x1' } },
  ] as const)
    assert.deepEqual(added(build(shape as Partial<BlockShape>)), [])
})

test('the fee methods forward a block whose transactions they cannot read', async () => {
  const unknown = await frameOf(build({ transactions: [UNKNOWN_TRANSACTION] }))
  const withRules = ({ withoutRules: _, clientJson: __, ...frame }: Frame): Frame => frame
  const askAfter = (frame: Frame) => replicaOn(storeAfter(frame), genesis.config)
  for (const ask of [askAfter(unknown), askAfter(withRules(unknown))]) {
    assert.equal(await ask('eth_maxPriorityFeePerGas'), FORWARDED)
    assert.equal(await ask('eth_gasPrice'), FORWARDED)
    assert.equal(await ask('eth_feeHistory', '0x1', 'latest', [50]), FORWARDED)
  }
  assert.match(String(await askAfter(withRules(await frameOf(build())))('eth_maxPriorityFeePerGas')), /^0x/)
})
