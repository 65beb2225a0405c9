import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { headerJson } from '#ethereum/rpc/encode/encode.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { RejoinProgress } from '#store/progress/shared-status.ts'
import { Healer, type HealerDeps } from './healer.ts'

const EMPTY = fromHex(EMPTY_TRIE_ROOT)

test('a step only probes the node’s trie while the store is ahead of the feed', async () => {
  const children = Array.from({ length: 16 }, (_, i) => keccak256(Uint8Array.of(i)))
  const branch = encodeRlp([...children, new Uint8Array()])
  const builder = createChainBuilder({})
  const headers = [builder.genesis.header, builder.next({ stateRoot: keccak256(branch) }).block.header]
  const head = refOf(builder.genesis.header)
  const call = async (_: string, [tag]: string[]) =>
    headerJson(headers[tag === 'latest' ? 1 : Number(tag)] ?? assert.fail())
  for (const storeHead of [0, 1]) {
    const requested: number[] = []
    const clock = createVirtualClock()
    const request = async (_pivot: unknown, _what: string, [, paths]: [unknown, unknown[]]) => {
      requested.push(paths.length)
      return [[branch]] // the node has only the root
    }
    const deps = {
      clock,
      client: {
        call,
        request: async (method: string, params: string[]) => ({ result: await call(method, params) }),
      },
      chain: { peer: { request } },
      executor: { request: async () => ({ root: EMPTY, head: storeHead, nodes: [] }) },
      readBack: {
        heads: () => ({ head, floor: head }),
        canonical: () => [head],
        healingTo: () => 0,
      },
    }
    const step = new Healer(deps as unknown as HealerDeps).step(new AbortController().signal)
    await Promise.all([assert.rejects(step, { code: 'master/changes-incomplete' }), clock.advance(1_000)])
    assert.deepEqual(requested, [1, storeHead === 0 ? 16 : 1])
  }
})

interface Setup {
  readonly storeHead: number
  readonly isRefused?: boolean
  /** Another master's `healing` frames win up to this block. */
  readonly lostTo?: number
  readonly healingTo?: number
  /** Set if the trie is that of a local store, which has the blocks up to `gapTo` in a gap. */
  readonly local?: { readonly gapTo: number; readonly rejoin: RejoinProgress | undefined }
}

/** Creates a healer at block 1, whose state is empty. The node has blocks with these state roots, but serves no trie nodes. */
function healerOf(
  roots: readonly Uint8Array[],
  { storeHead, isRefused = false, lostTo = -1, healingTo = -1, local }: Setup,
) {
  const body = {
    transactionsRoot: EMPTY,
    receiptsRoot: EMPTY,
    withdrawalsRoot: EMPTY,
    ommersHash: keccak256(encodeRlp([])),
  }
  let last = createChainBuilder({}).genesis.header
  const headers = [EMPTY, ...roots].map(
    (stateRoot, i) =>
      (last = headerFromFields({ ...last, ...body, stateRoot, number: i + 1, parentHash: last.hash })),
  )
  const head = refOf(headers[0] ?? assert.fail())
  const call = async (method: string, [tag]: string[]) => {
    const header = headers.findLast(
      ({ hash, number }) => tag === 'latest' || tag === hash || Number(tag) === number,
    )
    return method.endsWith('Receipts')
      ? []
      : { ...headerJson(header ?? assert.fail(method)), transactions: [], uncles: [], withdrawals: [] }
  }
  const clock = createVirtualClock()
  const levels: string[] = []
  let ownHead: BlockRef | undefined
  const healer = new Healer({
    clock,
    log: silent,
    metrics: { healedKeys: { add() {} } },
    onSkip() {},
    client: {
      call,
      request: async (method: string, params: string[]) => ({ result: await call(method, params) }),
    },
    chain: {
      peer: { request: async () => [[]] },
      profile: { now: () => ({}) },
      store: { rejoinProgress: () => local?.rejoin },
    },
    executor: {
      request: async (what: string, { block, level }: Frame & { block: BlockRef }) =>
        what === 'encode'
          ? (levels.push(level), { block: refOf(block.header), level, deltaHash: 'own' })
          : { root: EMPTY, head: storeHead, nodes: [], isInGap: local && block.number <= local.gapTo },
    },
    publisher: {
      frame: ({ block }: { block: BlockRef }) => clock.after(20, () => (ownHead = block)),
      flushed() {},
    },
    readBack: {
      heads: () => ({ head, floor: head }),
      canonical: () => [head],
      ownHead: () => ownHead,
      healingTo: () => healingTo,
      firstFrame() {
        if (isRefused) return undefined
        const isLost = (ownHead as BlockRef).number <= lostTo
        return isLost ? { level: 'healing', deltaHash: 'other' } : { level: levels.at(-1), deltaHash: 'own' }
      },
    },
  } as unknown as HealerDeps)
  return async () => (
    await Promise.all([healer.step(new AbortController().signal), clock.advance(1_000)]), levels
  )
}

test('a master stops republishing lost blocks at one that has got a healing frame, or still could', async () => {
  assert.deepEqual(await healerOf([EMPTY, EMPTY], { storeHead: 3 })(), ['healed', 'healed'])
  assert.deepEqual(await healerOf([EMPTY, EMPTY], { storeHead: 3, lostTo: 2 })(), ['healed'])
  assert.deepEqual(await healerOf([EMPTY, EMPTY], { storeHead: 3, isRefused: true })(), ['healed'])
})

test('a master republishes the frames of a gap only if its store has the same state as the feed', async () => {
  const roots = [EMPTY, EMPTY, EMPTY]
  const inGap = { storeHead: 4, healingTo: 1 }
  const same = { gapTo: 2, rejoin: { feedHead: 1, common: 1 } }
  const other = { gapTo: 2, rejoin: { feedHead: 1, common: 0 } }
  const repeated = ['healing', 'healed', 'healed']
  const empty = ['healing', 'healing', 'healing']
  assert.deepEqual(await healerOf(roots, { ...inGap, local: same })(), repeated)
  assert.deepEqual(await healerOf(roots, { ...inGap, local: same, lostTo: 2 })(), ['healing'])
  assert.deepEqual(await healerOf(roots, { ...inGap, local: other })(), empty)
  assert.deepEqual(await healerOf(roots, inGap)(), empty, 'a replica does not report its state')
})

test('a master in a gap waits until its store has compared itself with the feed, or has rejoined it', async () => {
  for (const [storeHead, rejoin] of [
    [2, undefined],
    [2, { feedHead: 0, common: 0 }],
    [1, { feedHead: 1, common: 0 }],
  ] as const) {
    const step = healerOf([EMPTY], { storeHead, healingTo: 1, local: { gapTo: 0, rejoin } })
    await assert.rejects(step(), { code: 'master/store-not-ready' })
  }
})
