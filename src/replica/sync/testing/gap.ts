/** A test fixture: an attached feed that skips to a newer start block after a gap. */
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import type { ValuesBefore } from '#ethereum/chain/delta/delta.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { RecordBody } from '#cluster/feed/records/records.ts'
import { type ChainBuilder, createChainBuilder } from '#store/testing/frame-builder.ts'
import { address, Feed, headAt, partsOf, word } from './feed.ts'

/** Returns the start block fields for the first block of a chain. */
function baseOf({ genesis: { header } }: ChainBuilder, hashesBelow: Uint8Array = word(header.number % 256)) {
  return { base: refOf(header), baseHeader: header.rlp, startBlock: { chainConfig: '{}', hashesBelow } }
}

/** Builds blocks that each change one slot and carry its previous value. */
export function slotBlocks(chain: ChainBuilder, count: number, value = 1): Frame[] {
  const before: ValuesBefore = {
    exists: new Uint8Array(),
    nonces: new Uint8Array(),
    balances: new Uint8Array(),
    codeHashes: new Uint8Array(),
    slotValues: word(0),
  }
  return Array.from({ length: count }, (_, i) => ({
    ...chain.next({ slots: [{ address: address(i), key: word(1), value: word(value) }] }),
    before,
  }))
}

/**
 * Builds a feed with blocks 301 to 304, some frames that no master reports as its head, a gap, and blocks 501
 * to 503.
 *
 * @param beforeGap extra records to publish after block 304
 * @param hashesBelow the hashes of the last blocks before block 500
 */
export async function feedWithGap(
  beforeGap?: (head: Frame) => readonly RecordBody[],
  hashesBelow?: Uint8Array,
): Promise<{
  readonly feed: Feed
  readonly old: Frame[]
  readonly last: Frame
  readonly young: ChainBuilder
}> {
  const old = createChainBuilder({ number: 300 })
  const young = createChainBuilder({ number: 500 })
  const feed = new Feed(old)
  const { header, config } = old.genesis
  await feed.publish('m1', {
    kind: 'generation',
    chainId: config.chainId,
    generation: 1,
    settings: {},
    genesisHash: header.hash,
    baseStateRoot: toHex(header.stateRoot),
    ...baseOf(old),
  })

  const before = slotBlocks(old, 6)
  for (const frame of before.slice(0, 4))
    await feed.publish('m1', ...partsOf(frame), headAt(frame, before[0]))
  if (beforeGap !== undefined) await feed.publish('m1', ...beforeGap(before[3] as Frame))

  // Leave one frame that never becomes the head, and another one incomplete.
  await feed.publish('m1', ...partsOf(before[4] as Frame), ...partsOf(before[5] as Frame, 2).slice(0, 1))

  const after = refOf((before[3] as Frame).block.header)
  await feed.publish('m1', { kind: 'rebase', after, ...baseOf(young, hashesBelow) })
  const since = slotBlocks(young, 3)
  for (const frame of since) await feed.publish('m1', ...partsOf(frame), headAt(frame))
  return { feed, young, old: before, last: since[2] as Frame }
}
