import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { ACCOUNT_BYTES, Lookup } from '#ethereum/chain/state-view.ts'
import { encodeFrame } from '#cluster/feed/codec/frame.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { Pace } from '#base/lib/pace.ts'
import { viewsForPage } from '#replica/rpc/compute/streamed-pages.ts'
import { blockToFetch } from '#replica/rpc/state-fetch/fetch-target.ts'
import { openStore } from '#store/open-store.ts'
import { retainRemoved } from '#store/progress/removed-blocks.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openRenewingView } from './renewing-view.ts'
import { createResultCache } from './result-cache.ts'
import { HeadUnavailable, OffloadRequired, type RpcContext, viewAt as stateViewAt } from './rpc-context.ts'
import { chainBeforeReorg } from './side-chain.ts'

/** A store in which a reorg has removed blocks 3 to 5. */
function afterReorg() {
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  const frames = Array.from({ length: 5 }, () => chain.next())
  store.commit((writer) => frames.forEach((frame) => writer.apply(frame)))
  store.commit((writer) => {
    for (const { block } of frames.slice(2).toReversed())
      retainRemoved(writer, block.header, encodeFrame(writer.undo(), stored))
  })
  const storeView = store.view()
  const cache = createResultCache(0, createMeterRegistry())
  const viewAt = (number: number) =>
    chainBeforeReorg(refOf((frames[number - 1] as Frame).block.header), storeView, cache) ?? assert.fail()
  return { store, viewAt }
}

test('requests at a removed head apply its branch once per view', () => {
  const { viewAt } = afterReorg()
  assert.equal(viewAt(5).stateAt(5), viewAt(5).stateAt(5))
  assert.equal(viewAt(4).heads.head.number, 4)
})

test('an RPC thread does not update the trie for a long removed branch', () => {
  const view = afterReorg().viewAt(5)
  const pace: Pace = (next) => {
    if (next === 'long') throw new OffloadRequired()
  }
  view.proofsAt(4, pace)
  assert.throws(() => view.proofsAt(5, pace), OffloadRequired)
})

test('a resumable call does not fetch an older value at a removed head, whose branch may have cleared it', () => {
  const { store, viewAt } = afterReorg()
  const view = viewAt(5)
  const { head } = view.heads
  const deps = { store, clock: createVirtualClock(), revisionOf: () => '' }
  const { storeView } = openRenewingView(head, deps, view)
  const key = { kind: 'slot', address: toHex(makeAddress(1)), slot: toHex(new Uint8Array(32)) } as const
  assert.equal(
    blockToFetch({ storeView, head: { position: 0, head, safe: head, finalized: head } }, 2, key),
    2,
  )
})

test('a running page is interrupted if a reorg replaces blocks of its log index', () => {
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  const frame = chain.next()
  const { header } = frame.block
  store.commit((writer) => writer.apply(frame))
  store.commit((writer) => void writer.index(1_000))
  const cache = createResultCache(0, createMeterRegistry())
  const startPage = () => viewsForPage(refOf(header), store, () => cache)
  const running = startPage()
  assert.equal(running.view().indexed, 1)
  store.commit((writer) => retainRemoved(writer, header, encodeFrame(writer.undo(), stored)))
  assert.throws(() => running.view(), HeadUnavailable)
  assert.equal(startPage().view().hashAt(1), header.hash)
})

test('a key that is missing below a removed head is not reported as lost', () => {
  const view = afterReorg().viewAt(5)
  const { head } = view.heads
  const stateAt = (number: number) => ({ ...view.stateAt(number), account: () => Lookup.missing })
  const context = {
    storeView: { ...view, hasPartialState: true, stateAt },
    head: { position: 0, head, safe: head, finalized: head },
    missed: () => assert.fail('a node may have pruned that block'),
    offloadNow() {
      throw new OffloadRequired()
    },
  } as unknown as RpcContext
  const state = stateViewAt(context, { kind: 'number', number: 1 })
  assert.throws(() => state.account(makeAddress(1), new Uint8Array(ACCOUNT_BYTES)), OffloadRequired)
})
