/** When this master received and published its latest blocks, for the dashboard's timeline. */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { RecordBody } from '#cluster/feed/records/records.ts'
import type { ClientHead } from '#master/client/fetch.ts'

const BLOCKS_KEPT = 24

/** A block on the timeline. Its times are in Unix milliseconds. */
interface RecentBlock extends BlockRef {
  readonly parent: string
  readonly seenAt: number
  transactions: number | null
  timestampMs: number | null
  published?: { readonly at: number; readonly bytes: number }
}

export class RecentBlocks {
  /** The blocks, oldest first. */
  readonly list: RecentBlock[] = []

  /** Records a new head of the node. */
  onHead(head: ClientHead, at: number): void {
    const block = this.#ensure(head, String(head.parentHash), at)
    block.transactions = head.transactions ?? null
    block.timestampMs = 1_000 * head.timestamp
  }

  /** Records the frames among the records of an append that began at `at`. */
  onAppended(bodies: readonly RecordBody[], at: number): void {
    for (const body of bodies) {
      if (body.kind !== 'framePart') continue

      // Add up the parts of a frame, starting anew at its first part.
      const block = this.#ensure(body.block, body.parent, at)
      const earlierBytes = body.index > 0 ? (block.published?.bytes ?? 0) : 0
      block.published = { at, bytes: earlierBytes + body.bytes.length }
    }
  }

  /** Returns the entry of a block, which is added if it is new. */
  #ensure({ number, hash }: BlockRef, parent: string, seenAt: number): RecentBlock {
    const known = this.list.find((block) => block.hash === hash)
    if (known !== undefined) return known

    const block = { number, hash, parent, seenAt, transactions: null, timestampMs: null }
    this.list.push(block)
    if (this.list.length > BLOCKS_KEPT) this.list.shift()
    return block
  }
}
