import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { cursorAt, cursorText } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, fromUtf8, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openStore } from '#store/open-store.ts'
import { pruneRemoved, retainRemoved } from '#store/progress/removed-blocks.ts'
import {
  createChainBuilder,
  headerOf,
  makeAddress,
  type NextBlock,
  withoutPreimages,
} from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { encodeFrame } from '#cluster/feed/codec/frame.ts'
import { type RpcContext, NonCanonicalBlock, type ForwardRequired } from '#replica/rpc/view/rpc-context.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import { droverMethods } from './drover.ts'
import { parityMethods } from './parity-methods.ts'
import { pagedLogs } from './paged-logs.ts'
import { storageRange } from './storage-range.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

const WHO = makeAddress(7)
const word = (n: number): Uint8Array => bigintTo(BigInt(n), 32)
const logs = (count: number): NextBlock => ({
  logs: [Array(count).fill({ address: WHO, topics: [], data: word(1) })],
})

interface Page {
  readonly logs: readonly { blockHash: string; blockNumber: string; logIndex: string; removed: boolean }[]
  readonly cursor: string
  readonly more: boolean
}

/** @param base the start block of a partial-state store */
function replica(base?: Frame) {
  const builder = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(
    builder.identity,
    base ? { header: headerOf(base), hashesBelow: new Uint8Array() } : builder.genesis,
  )
  const chain: Frame[] = []
  const cache = createResultCache(0, createMeterRegistry())
  let position = base ? headerOf(base).number : 0
  const within = <T>(read: (context: RpcContext) => T): T => {
    const storeView = store.view()
    try {
      return read({
        storeView,
        head: { ...storeView.heads, position },
        announcedNumber: 0,
        cache,
        config: builder.genesis.config,
        gasMax: 0n,
        options: { ...REPLICA_DEFAULTS, callTimeMaxMs: 0 },
        settings: DEFAULT_SETTINGS,
        nowMs: () => 0,
        pace: unpaced,
      })
    } catch (error) {
      if (error instanceof NonCanonicalBlock) return read(error.context)
      throw error
    } finally {
      storeView.release()
    }
  }
  return {
    chain,
    store,
    within,
    add(block: NextBlock, keys: 'plain' | 'hashed' = 'plain') {
      const plain = builder.next({
        ...block,
        parent: chain.at(-1) ?? builder.genesis,
        extra: `${++position}`,
      })
      const frame = keys === 'plain' ? plain : withoutPreimages(plain)
      store.commit((writer) => writer.apply(frame))
      chain.push(frame)
      return refOf(headerOf(frame))
    },
    undo(depth: number) {
      for (const frame of chain.splice(-depth))
        store.commit((writer) => {
          writer.undo()
          retainRemoved(writer, headerOf(frame), encodeFrame(frame, stored))
        })
    },
    page: (...params: unknown[]): Page =>
      within((context) => JSON.parse(fromUtf8(pagedLogs(params, context).bytes))),
    delta: (block: string) =>
      within((context) => {
        const steps = droverMethods.drover_getBlockDelta([block], context)
        for (;;) {
          const { done, value } = steps.next()
          if (done) return value
        }
      }),
    range: (...params: unknown[]) =>
      within((context) => storageRange([toHex(WHO), ...params], context)) as {
        storage: object
        next: string | null
      },
  }
}

const short = ({ logs }: Page): string =>
  logs.map((log) => `${log.removed ? '-' : '+'}${Number(log.blockNumber)}.${Number(log.logIndex)}`).join(' ')

test('drover_getLogs converges on the canonical logs despite reorgs between pages', () => {
  for (let seed = 0; seed < 20; seed++) {
    const prng = createPrng(seed)
    const { chain, add, undo, page } = replica()
    const held = new Set<string>()
    let last: Page | undefined
    for (let turn = 0; turn < 30 || last?.more; turn++) {
      const depth = turn < 30 && prng.chance(0.3) ? Math.min(chain.length, prng.between(1, 4)) : -1
      if (depth > 0) undo(depth)
      for (let i = 0; i <= depth; i++) add(logs(prng.between(0, 3)))
      last = page({ fromBlock: '0x2' }, last?.cursor, `0x${prng.between(1, 5)}`)
      for (const { blockHash, logIndex, removed } of last.logs) {
        const name = `${blockHash} ${Number(logIndex)}`
        assert.equal(held.delete(name), removed, `seed ${seed}: a log goes once after it came once`)
        if (!removed) held.add(name)
      }
    }
    const wanted = chain
      .slice(1)
      .flatMap((frame) => frame.receipts[0]?.logs.map((_, i) => `${headerOf(frame).hash} ${i}`))
    assert.deepEqual([...held], wanted, `seed ${seed}`)
  }
})

test('drover_getLogs accepts a cursor with a higher position once its block is finalized', () => {
  const { add, within } = replica()
  const first = add(logs(1))
  const second = add(logs(1))
  add(logs(1))
  const pageAt = (finalized: typeof first): Page =>
    within((context) => {
      const params = [{}, cursorText(cursorAt({ position: 99, head: second }))]
      return JSON.parse(
        fromUtf8(pagedLogs(params, { ...context, head: { ...context.head, finalized } }).bytes),
      )
    })
  assert.throws(() => pageAt(first), /try again/)
  assert.equal(short(pageAt(second)), '+3.0')
})

test('drover_getLogs resumes from a mid-reorg subscription cursor until its blocks are pruned', () => {
  const { add, undo, page, store } = replica()
  add(logs(1))
  const block = add(logs(2))
  const left = add(logs(1))
  undo(2)
  add(logs(1))
  const head = add(logs(1))
  add(logs(1))
  const cursor = {
    from: { position: 3, head: left },
    to: { position: 5, head },
    block,
    isRemoved: true,
    logIndex: 0,
  }
  assert.equal(short(page({ toBlock: '0x3' }, cursorText(cursor))), '-2.1 -3.0 +2.0 +3.0')
  assert.throws(() => page({}, cursorText({ ...cursor, to: { position: 99, head } })), /try again/)
  store.commit((writer) => pruneRemoved(writer, Number.MAX_SAFE_INTEGER))
  assert.throws(
    () => page({}, cursorText(cursor)),
    ({ fallback }: ForwardRequired) =>
      fallback.reason === 'unknown_block' &&
      /discard the logs above.*finalized block 0/.test(JSON.stringify(fallback)),
  )
})

test('drover_getStorageRange returns the slots of its block, including ones deleted later or on another branch', () => {
  const prng = createPrng('slots')
  const { add, undo, range, store } = replica()
  const values = Array<number>(12).fill(0)
  const blocks = Array.from({ length: 40 }, () => {
    const key = prng.between(0, values.length - 1)
    const value = (values[key] = values[key] === 0 ? prng.between(1, 9) : 0)
    const slots = [WHO, makeAddress(8)].map((address, i) => ({
      address,
      key: word(key + i),
      value: word(value),
    }))
    return {
      ...add({ slots }),
      wanted: values.flatMap((each, i) => (each === 0 ? [] : [[toHex(word(i)), toHex(word(each))]])),
    }
  })
  undo(5)
  for (let i = 0; i < 6; i++) add({})
  for (const { hash, wanted } of blocks) {
    const got: unknown[] = []
    for (let start: string | null = '0x0'; start !== null;) {
      const { storage, next } = range(start, '0x2', hash)
      assert.ok(next === null || Object.keys(storage).length === 2)
      got.push(...Object.entries(storage))
      start = next
    }
    assert.deepEqual(got, wanted)
  }
  assert.throws(() => range(null, '0x0'), /limit must be between 1/)
  store.commit((writer) => void writer.pruneHistory(37, 1_000))
  assert.throws(() => range(null, null, blocks.at(-1)?.hash), { name: 'ForwardRequired' })
})

test('slots without preimages are named by hash in a delta, and fail a storage range while they exist', () => {
  const hashOf = (key: Uint8Array): string => toHex(keccak256(key))
  const slot = (key: number, value: number): NextBlock => ({
    slots: [{ address: WHO, key: word(key), value: word(value) }],
  })
  const deletion = { accounts: [{ address: WHO, after: undefined }], cleared: [WHO] }
  for (const place of ['diff layers', 'tables', 'side chain']) {
    const { add, undo, range, delta, store } = replica()
    const [, rewritten, created, zeroed, deleted] = [
      add(slot(1, 5)),
      add(slot(1, 6), 'hashed'),
      add(slot(2, 7), 'hashed'),
      add(slot(2, 0), 'hashed'),
      add(deletion),
    ].map(({ number, hash }) => ({ number: `0x${number}`, hash }))
    assert.ok(rewritten && created && zeroed && deleted)
    if (place === 'tables') store.flushDiffLayers()
    if (place === 'side chain') {
      undo(3)
      for (let i = 0; i < 3; i++) add({})
    }
    assert.deepEqual(range(null, null, rewritten.hash).storage, { [toHex(word(1))]: toHex(word(6)) }, place)
    assert.throws(() => range(null, null, created.hash), /known only by their hashes/, place)
    assert.deepEqual(delta(created.hash), {
      ...created,
      hashedAccounts: {},
      hashedStorage: { [hashOf(WHO)]: { [hashOf(word(2))]: toHex(word(7)) } },
    })
    // A side chain does not track whether such slots still exist.
    const slots =
      place === 'side chain'
        ? { storage: {}, clearedStorage: [toHex(WHO)] }
        : { storage: { [toHex(WHO)]: { [toHex(word(1))]: toHex(word(0)) } } }
    assert.deepEqual(delta(deleted.hash), { ...deleted, accounts: { [toHex(WHO)]: null }, ...slots }, place)
  }
})

test('drover_getLogs without a node rejects a cursor inside the start block, and accepts one after it', () => {
  const whole = replica()
  whole.add(logs(3))
  const joined = replica(whole.chain[0])
  assert.throws(
    () => joined.page({ toBlock: '0xffffffff' }, whole.page({}, null, '0x1').cursor),
    ({ fallback }: ForwardRequired) => /4444.*has logs only from block/.test(JSON.stringify(fallback)),
  )
  assert.equal(short(joined.page({ toBlock: '0xffffffff' }, whole.page({}).cursor)), '')
})

test('a backfilled block serves logs, and rejects Parity traces with a non-retryable error', () => {
  const whole = replica()
  whole.add(logs(1))
  whole.add(logs(2))
  const base = whole.chain[1] as Frame
  const { store, page, within } = replica(base)
  store.commit((writer) => writer.prepend(base))
  assert.equal(page({}).logs.length, 2)
  const hash = toHex(base.block.transactions[0]?.hash ?? assert.fail())
  for (const [method, param] of [
    ['trace_block', 'latest'],
    ['trace_transaction', hash],
  ] as const)
    assert.throws(
      () => within((context) => parityMethods()[method]([param], context)),
      ({ fallback }: ForwardRequired) => 'error' in fallback && fallback.error.code === -32000,
    )
})
