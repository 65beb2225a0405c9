/** The block history window: what a store prunes, what it must keep, and what its readers see meanwhile. */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { Lookup } from '#ethereum/chain/state-view.ts'
import { parseHorizon } from '#base/lib/units.ts'
import { silent } from '#base/io/logger.ts'
import { collectBody } from '#base/io/net/http.ts'
import { TABLES } from '#base/io/storage/key-value.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { fromUtf8, toHex } from '#base/lib/bytes.ts'
import { runCall } from '#replica/rpc/call/run-call.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import { createRevisionReader } from '#replica/rpc/view/revision.ts'
import { openRenewingView } from '#replica/rpc/view/renewing-view.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { HeadUnavailable, type RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { findDumpBlock } from '#replica/state-sync/import/dump-block.ts'
import { defaultBlockWindow, wantsBackfill } from '#replica/backfill/options.ts'
import { oldestWanted } from '#replica/sync/follow/block-history.ts'
import { Compactor } from '#replica/sync/follow/compaction.ts'
import { fitToDisk } from '#replica/sync/follow/disk-share.ts'
import { createApplierMetrics, REPLICA_CONDITIONS } from '#replica/sync/metrics.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import { quantityText as hex } from '#ethereum/rpc/encode/encode.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { textOf } from '#ethereum/rpc/server/response.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import { signatureOf } from '#ethereum/rpc/methods/signature.ts'
import { cursorAt, cursorText } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import { canRebaseOnto } from '#cluster/snapshot/restore/rebase.ts'
import { recordReadBlock, resetSyncedState } from '#store/base-state/synced-state.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { withView, type Store } from '#store/store.ts'
import { dumpRows } from '#store/testing/dump.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

const NONE = new Uint8Array()
const before = { exists: NONE, nonces: NONE, balances: NONE, codeHashes: NONE, slotValues: NONE }
const log = { address: makeAddress(1), topics: [], data: NONE }
const builder = createChainBuilder()
const chain = Array.from({ length: 2_700 }, () => builder.next({ logs: [[log]] }))
const blockAt = (number: number): Frame => chain[number - 1] ?? assert.fail()
const refAt = (number: number) => refOf(blockAt(number).block.header)
const startAt = (number: number) => ({ header: blockAt(number).block.header, hashesBelow: NONE })
const horizon = (text: string) => parseHorizon(text) ?? assert.fail()
const clock = createVirtualClock()

/** @param start the start block of a partial-state store, or 0 for a store with the genesis */
function replica({ start = 0, state = '128', finalityLag = 2 } = {}) {
  const kv = memoryKeyValue()
  const copy = memoryKeyValue()
  const store = openStore(kv, { compress: stored, copy, blockHistory: Number.POSITIVE_INFINITY })
  store.initialise(builder.identity, start === 0 ? builder.genesis : startAt(start))
  const oldest = (): number => withView(store, ({ chainFrom }) => chainFrom)
  /** Applies the blocks up to `to`, and compacts the store. */
  const follow = (to: number, window: string): void => {
    store.commit((writer) => {
      while (writer.head().number < to)
        writer.apply({ ...blockAt(writer.head().number + 1), ...(start > 0 && { before }) })
      const finalized = refAt(to - finalityLag)
      writer.setFinality({ safe: finalized, finalized, verified: refAt(to) })
    })
    const compactor = new Compactor(horizon(state), {
      store,
      clock,
      blockWindow: () => horizon(window),
      metrics: createApplierMetrics(createMeterRegistry()),
      sharedStatus: createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES)),
    })
    while (compactor.step(store.commit));
  }
  const fill = (window: string): void => {
    while (oldest() > withView(store, (view) => oldestWanted(horizon(window), view, store))) {
      const number = oldest() - 1
      // Backfill and restores check each block against this hash.
      assert.equal(
        withView(store, (view) => view.hashAt(number)),
        refAt(number).hash,
      )
      store.commit((writer) => writer.prepend(blockAt(number)))
    }
  }
  return { kv, copy, store, oldest, follow, fill }
}

test('the default window is 30 days without backfill, except in an index replica and in an older store', () => {
  for (const [given, serve, isOld, window, backfills] of [
    [undefined, 'all', false, '30d', false],
    [undefined, 'all', true, 'all', false],
    [undefined, 'index', false, 'all', false],
    ['7d', 'index', true, '7d', true],
    ['7d', 'state', false, '7d', false],
  ] as const) {
    const history = given && horizon(given)
    const byDefault = defaultBlockWindow(serve, { predatesRetention: () => isOld })
    assert.deepEqual(history ?? byDefault, horizon(window))
    assert.equal(wantsBackfill({ history, serve }), backfills)
  }
})

test('a default window stops growing at the free space of its disk, and reports that', () => {
  const { store, oldest, follow } = replica()
  follow(1_000, 'all')

  // Scale the sizes, because a history that is as small as this one may always grow.
  const SCALE = 1e6
  const spareBytes = 0.5 * SCALE * store.blockBytes()
  const blockBytes = (): number => SCALE * store.blockBytes()
  const shortage = { lastedMs: 86_400_000, record: async () => {} }
  const blockWindow = fitToDisk(horizon('30d'), { clock, blockBytes, spareBytes: () => spareBytes, shortage })
  const stoppedAt = blockWindow()
  follow(1_500, 'all')

  const metrics = createApplierMetrics(createMeterRegistry())
  const conditions = createConditions(REPLICA_CONDITIONS, { log: silent, gauge: metrics.condition })
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const deps = { store: { ...store, blockBytes }, clock, blockWindow, metrics, conditions, sharedStatus }
  const compactor = new Compactor(horizon('128'), deps)
  while (compactor.step(store.commit));

  assert.deepEqual(blockWindow(), stoppedAt)
  assert.ok(oldest() > 400 && oldest() < 600, `the oldest block is ${oldest()}`)
  assert.deepEqual(conditions.all(), ['replica/history-fits-disk'])

  // A history that has stopped at its full length lacks nothing.
  const isComplete = () => ({ ...stoppedAt, kind: 'time', seconds: 1 }) as const
  new Compactor(horizon('128'), { ...deps, blockWindow: isComplete }).step(store.commit)
  assert.deepEqual(conditions.all(), [])
})

test('a store is pruned to its window, but not within the state history or above the finalized block', () => {
  for (const [window, settings, oldest] of [
    ['200', {}, 200],
    ['1h', {}, 100],
    ['all', {}, 0],
    ['300,1KB', {}, 272],
    ['1s', { state: '1s' }, 272],
    ['128', { state: '250' }, 150],
    ['128', { state: 'all' }, 0],
    ['128', { finalityLag: 390 }, 10],
  ] as const) {
    const one = replica(settings)
    one.follow(400, window)
    assert.equal(one.oldest(), oldest, `${window} ${JSON.stringify(settings)}`)
  }
})

test('a widened window is filled with blocks that pruning keeps, and each log is indexed once', () => {
  const whole = replica({ start: 20 })
  whole.follow(600, 'all')
  whole.follow(600, '500')
  for (const window of ['500', '100m', `${whole.store.blockBytes()}B`]) {
    const one = replica({ start: 20 })
    one.follow(600, 'all')
    one.follow(600, '300')
    one.fill(window)
    const filled = one.oldest()
    one.follow(600, window)
    assert.equal(one.oldest(), filled, window)
    assert.ok(window.endsWith('B') ? filled < 256 : filled === 100, `${window} reaches ${filled}`)
    const postingDigits = dumpRows(one.kv).postings.reduce(
      (sum, row) => sum + (row.split(' 0x')[1]?.length ?? 0),
      0,
    )
    assert.equal(postingDigits / 16, 601 - filled)
  }
})

test('a window can be widened beyond the hashes that pruning keeps', () => {
  const one = replica({ start: 20 })
  one.follow(2_300, '128')
  one.fill('2290')
  assert.equal(one.oldest(), 10)
})

test('a gap is backfilled although the blocks below it take up the size of the window', () => {
  const one = replica({ start: 20 })
  one.follow(400, '300')
  const window = `${one.store.blockBytes()}B`
  one.store.commit((writer) => writer.restartAt(startAt(420)))
  one.store.finishRestart()
  one.follow(430, window)
  one.fill(window)
  assert.equal(one.oldest(), 100)
})

test('a dump of a pruned block is rejected as too old', () => {
  const one = replica({ start: 20 })
  one.follow(200, '128')
  const state = { kind: 'root', root: new Uint8Array(32).fill(1), accounts: 0, slots: 0 } as const
  assert.throws(() => findDumpBlock(one.store, state), /older than block 72, take a new one/)
})

test('no table grows with the chain, even after a gap, and the hashes that are still needed remain', () => {
  const { kv, copy, store, follow } = replica({ start: 5 })
  follow(40, '128')
  store.commit((writer) => writer.restartAt(startAt(50)))
  store.finishRestart()
  const syncAt = (readAt: ReturnType<typeof refAt>): boolean => {
    resetSyncedState(copy, refAt(50))
    copy.write((tx) => recordReadBlock(tx, readAt))
    return withView(store, (view) => view.stateSyncMarker() !== undefined)
  }
  syncAt(refAt(60))
  const [earlier, later] = [2_444, 2_700].map((head) => {
    follow(head - 200, '128')
    follow(head, '128')
    const rows = dumpRows(kv)
    return Object.fromEntries(TABLES.map((table) => [table, rows[table].length]))
  })
  assert.deepEqual(later, earlier)
  assert.equal(later?.['headers'], 129)
  assert.deepEqual([refAt(60), { ...refAt(61), number: 60 }, refAt(70)].map(syncAt), [true, false, true])
  withView(store, (view) => {
    assert.deepEqual([view.first(), view.retainedTo()], [refAt(50), undefined])
    const hash = new Uint8Array(32)
    assert.equal(view.stateAt(view.historyFrom).blockHash(view.historyFrom - 256, hash), Lookup.found)
    assert.equal(toHex(hash), refAt(view.historyFrom - 256).hash)
    const canRebase = (feed: string) => canRebaseOnto({ block: refAt(80), feed, hasPlainKeys: false }, view)
    assert.deepEqual([builder.identity.feed, 'another'].map(canRebase), [true, false])
  })
  store.commit((writer) => {
    for (let i = 0; i < 128; i++) writer.undo()
  })
})

const methods = createMethods('test')
const BOUNDARY = 30

/** Runs a call that reads `first` until it has paused `pauses` times, and then `second`. Undefined means that it goes elsewhere. */
async function respond(
  [method, params]: readonly [string, unknown[]],
  [first, second = first]: [Store, Store?],
  { pauses = 0, ...more }: Partial<RpcContext> & { pauses?: number } = {},
) {
  const store = { view: () => (pauses < 0 ? second : first).view() }
  const revisionOf = createRevisionReader({ forksRevision: () => 0 })
  const view = openRenewingView(refAt(200), {
    store,
    clock: { ...clock, nowMs: () => -1_000 * pauses },
    revisionOf,
  })
  const context: RpcContext = {
    storeView: view.storeView,
    head: { ...view.storeView.heads, position: 1 },
    announcedNumber: 0,
    cache: createResultCache(0, createMeterRegistry()),
    config: builder.genesis.config,
    gasMax: 100_000n,
    options: { ...REPLICA_DEFAULTS, callTimeMaxMs: 1_000 },
    settings: DEFAULT_SETTINGS,
    nowMs: () => 0,
    pace() {
      pauses--
      view.pace()
    },
    ...more,
  }
  try {
    const attempt = runCall(
      { idText: '1', method, params, requestText: '', notification: false },
      context,
      methods,
      silent,
    )
    assert.ok(!(attempt instanceof Error) && attempt.item.kind !== 'silent')
    if (attempt.item.kind !== 'forward') return fromUtf8(await collectBody({ body: textOf(attempt.item) }))
    assert.ok(
      'error' in JSON.parse(attempt.item.otherwise),
      `${method} must not report a pruned block as absent`,
    )
  } catch (error) {
    if (!(error instanceof HeadUnavailable)) throw error
  } finally {
    view.release()
  }
  return undefined
}

/** Lists calls of each method that takes a block, a hash or a filter, in each way to select this block. */
function callsAt(number: number): [string, unknown[]][] {
  const { header, transactions } = blockAt(number).block
  const address = toHex(log.address)
  const range = { fromBlock: hex(number), toBlock: hex(150) }
  const calls: [string, unknown[]][] = [
    ['eth_feeHistory', [hex(151 - number), hex(150), [50]]],
    ['drover_getLogs', [{}, cursorText(cursorAt({ position: 1, head: refAt(number - 1) }))]],
    [
      'drover_getLogs',
      [{ toBlock: hex(number - 1) }, cursorText(cursorAt({ position: 1, head: refAt(number - 1) }))],
    ],
    ['trace_filter', [{ ...range, toBlock: hex(number + 1) }]],
  ]
  for (const [method, entry] of Object.entries(METHODS).filter(([name]) => methods.has(name))) {
    const byTransaction = /TransactionByHash|Receipt$|[tT]ransaction(Status)?$|_get$/.test(method)
    const values: Record<string, unknown[]> = {
      block: [hex(number), header.hash, 'earliest'],
      number: [hex(number), 'earliest'],
      hash: [byTransaction ? toHex(transactions[0]?.hash ?? NONE) : header.hash],
      filter: [range, { ...range, address }, { ...range, fromBlock: 'earliest' }, { blockHash: header.hash }],
    }
    const others: Record<string, unknown> = { address, quantity: '0x0', boolean: true, call: {} }
    const types = signatureOf(entry)
      .params.filter(({ mayBeNull, type }) => !mayBeNull || type in values)
      .map(({ type }) => type)
    const selector = types.findLast((type) => type in values)
    for (const value of values[selector ?? ''] ?? [])
      calls.push([method, types.map((type) => (type === selector ? value : (others[type] ?? [])))])
  }
  return calls
}

function wholeAndPruned(): [Store, Store] {
  const whole = replica()
  const pruned = replica()
  for (const one of [whole, pruned]) one.follow(200, 'all')
  pruned.follow(200, `${200 - BOUNDARY}`)
  return [whole.store, pruned.store]
}

test('each method responds as without pruning or passes the call on, even if pruning overtakes it', async () => {
  const [whole, pruned] = wholeAndPruned()
  const served = new Set<string>()
  for (const number of [5, BOUNDARY - 1, BOUNDARY, BOUNDARY + 1])
    for (const call of callsAt(number)) {
      const expected = await respond(call, [whole])
      const text = JSON.stringify(call)
      if (expected?.includes('"result"')) served.add(call[0])
      const mayPassOn = number < BOUNDARY || text.includes('earliest')
      const responses = [await respond(call, [pruned])]
      for (const pauses of [0, 1, 3]) responses.push(await respond(call, [whole, pruned], { pauses }))
      for (const response of responses)
        if (response !== undefined || !mayPassOn) assert.equal(response, expected, text)
    }
  assert.ok(served.size >= 25, [...served].join())
})

test('a streamed log query continues after the blocks that it has passed are pruned', async () => {
  const [whole, pruned] = wholeAndPruned()
  const page = (store: Store, number: number) =>
    respond(['eth_getLogs', [{ fromBlock: '0x1' }]], [store], {
      paging: { from: { number, logIndex: 0, count: 1 } },
    })
  assert.equal(await page(pruned, BOUNDARY), (await page(whole, BOUNDARY)) ?? assert.fail())
  assert.equal(await page(pruned, BOUNDARY - 1), undefined)
})
