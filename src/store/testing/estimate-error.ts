/** Compares the estimates of block-size-estimate.ts with the pages that a real store uses for the same frames. */
import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { estimateBlockBytes, estimateChangeBytes } from '#store/block-size-estimate.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { openStore } from '#store/open-store.ts'
import { createChainBuilder } from './frame-builder.ts'

type Ratios = Record<'blocks' | 'stateHistory' | 'state' | 'all', number>

/** Asserts that the estimate of a whole store is within a tenth of the truth, and that of each part within a quarter. */
export function assertClose({ all, ...parts }: Ratios): void {
  const isClose = Math.abs(all - 1) < 0.1 && Object.values(parts).every((ratio) => Math.abs(ratio - 1) < 0.25)
  assert.ok(isClose, JSON.stringify({ all, ...parts }))
}

/**
 * Applies frames, which need not form a chain, to a store that starts at a recent block. Returns the
 * estimates as multiples of what the store has grown by.
 */
export async function estimatedOverUsed(frames: readonly Frame[]): Promise<Ratios> {
  await using stack = new AsyncDisposableStack()
  const { path } = stack.use(mkdtempDisposableSync(`${tmpdir()}/drover-estimate-`))
  const kv = openLmdb({ path, mode: 'writer', durable: false, isDisposable: true, floorBytes: 0 })
  stack.defer(() => kv.close())

  const compress = createZstd()
  const store = openStore(kv, { compress })
  const { genesis, identity } = createChainBuilder()
  store.initialise(identity, { header: genesis.header, hashesBelow: new Uint8Array() })

  for (const frame of frames)
    store.commit((writer) => {
      const { number, hash } = writer.head()
      const header = headerFromFields({ ...frame.block.header, number: number + 1, parentHash: hash })
      writer.apply({ ...frame, block: { ...frame.block, header } })
      writer.index(Infinity)
      writer.joinPostings(Infinity)
    })
  store.flushDiffLayers()

  const changes = estimateChangeBytes(frames, compress)
  const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0)
  const blocks = sum(frames.map((frame) => estimateBlockBytes(frame, compress)))
  const stateHistory = sum(changes.map((each) => each.stateHistory))
  const state = sum(changes.map((each) => each.state))
  return {
    blocks: blocks / store.blockBytes(),
    stateHistory: stateHistory / store.historyBytes(),
    state: state / (store.stateBytes() - store.historyBytes()),
    all: (blocks + stateHistory + state) / (store.blockBytes() + store.stateBytes()),
  }
}
