/** When this master received and published its latest blocks, for the dashboard's timeline. */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { RecordBody } from '#cluster/feed/records/records.ts'
import type { ClientHead } from '#master/client/fetch.ts'

const BLOCKS_KEPT = 24

/** Times are Unix milliseconds. */
interface RecentBlock extends BlockRef {
  readonly parent: string
  readonly seenAt: number
  transactions: number | null
  timestampMs: number | null
  published?: { readonly at: number; readonly bytes: number }
}

export class RecentBlocks {
  /** Oldest first. */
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
      const block = this.#ensure(body.block, body.parent, at)
      block.published = {
        at,
        bytes: body.bytes.length + (body.index > 0 ? (block.published?.bytes ?? 0) : 0),
      }
    }
  }

  #ensure({ number, hash }: BlockRef, parent: string, seenAt: number): RecentBlock {
    const known = this.list.find((block) => block.hash === hash)
    const block = known ?? { number, hash, parent, seenAt, transactions: null, timestampMs: null }
    if (known === undefined && this.list.push(block) > BLOCKS_KEPT) this.list.shift()
    return block
  }
}
