/**
 * Owns what a master knows of its node's head. That comes from three sources. The node announces heads over
 * its connection. The loop `followHeads` fetches the latest one and *processes* it, by proving the blocks
 * that lead to it. And `pollClient` polls the node independently, so that the status stays current while a
 * long branch is processed.
 */
import { type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { ClientChain } from '#ethereum/chain/block/client-chain.ts'
import { createNotify } from '#base/lib/notify.ts'
import { AnnouncedHeads } from '#master/announced-heads.ts'
import type { AnnouncedHeader } from '#master/client/client.ts'
import type { ClientHead } from '#master/client/fetch.ts'

/** The node's newest blocks, its block time, and its safe and finalized blocks, as a poll found them. */
export type PolledChain = Pick<ClientChain, 'blocks' | 'blockTimeMs'> &
  Record<'safe' | 'finalized', BlockRef | undefined>

export class NodeHead {
  /**
   * Wakes `followHeads`. It is notified when the head may have changed, or is worth another attempt. A starting master
   * consumes the first notification, which shows that the node is connected. `pollClient` notifies again for as long
   * as the node's head is not processed.
   */
  readonly changed = createNotify()
  readonly announced = new AnnouncedHeads()

  #latest: BlockRef | undefined
  /** When `#latest` was received, in Unix milliseconds. */
  #latestAtMs: number | undefined
  #processed: BlockRef | undefined

  /** The head's number from a poll that began after `#latest` was received. */
  #polledNumber: number | undefined
  #polledChain: PolledChain | undefined
  #unpolled: ClientHead | undefined

  /** The head that `followHeads` fetched last. It starts as the master's own head when the feed is joined. */
  get latest(): BlockRef | undefined {
    return this.#latest
  }

  /** The last head that needs no further attempt to prove it. */
  get processed(): BlockRef | undefined {
    return this.#processed
  }

  /** The node's chain at the last poll. */
  get polledChain(): PolledChain | undefined {
    return this.#polledChain
  }

  /** The latest head, if it was fetched after the last completed poll began, so that `polledChain` may lack it. */
  get unpolled(): ClientHead | undefined {
    return this.#unpolled
  }

  /** Returns the higher of the latest and the polled head's numbers, or 0 if neither is known. */
  number(): number {
    return Math.max(this.#latest?.number ?? 0, this.#polledNumber ?? 0)
  }

  /** Returns when a block was received, in Unix milliseconds, or undefined unless it is the latest head. */
  receivedAtMs({ hash }: BlockRef): number | undefined {
    return hash === this.#latest?.hash ? this.#latestAtMs : undefined
  }

  /** Returns the timestamp of a head that the node has announced, or of the unpolled one. */
  timestampOf({ hash }: BlockRef): number | undefined {
    return hash === this.#unpolled?.hash ? this.#unpolled.timestamp : this.announced.timestampOf(hash)
  }

  isProcessed(head: BlockRef): boolean {
    return this.#processed !== undefined && sameBlock(head, this.#processed)
  }

  /** Records a head that the node has announced. Without one, the head may have changed unannounced. */
  onAnnouncement(header?: AnnouncedHeader): void {
    if (header === undefined) this.announced.interrupt()
    else this.announced.add(header)
    this.changed.notify()
  }

  /** Uses the master's own head until the node's has been fetched, because every heartbeat names a head. */
  startAt(localHead: BlockRef): void {
    this.#latest = localHead
  }

  /** Records a head that `followHeads` has fetched. It supersedes the number from earlier polls. */
  setLatest(head: ClientHead, receivedAtMs: number): void {
    this.#latest = head
    this.#latestAtMs = receivedAtMs
    this.#unpolled = head
    this.#polledNumber = undefined
  }

  markProcessed(head: BlockRef): void {
    this.#processed = head
  }

  /** Makes `followHeads` process the node's head again, even if that has not changed. */
  forgetProcessed(): void {
    this.#processed = undefined
  }

  /** Records the head's number from a poll, unless `latest` has changed since the poll began. */
  setPolledNumber(number: number | undefined, latestAtStart: BlockRef | undefined): void {
    if (latestAtStart === this.#latest) this.#polledNumber = number
  }

  /** Records the chain from a poll, which covers the head that was `latest` when the poll began. */
  setPolledChain(chain: PolledChain, latestAtStart: BlockRef | undefined): void {
    this.#polledChain = chain
    if (this.#unpolled === latestAtStart) this.#unpolled = undefined
  }
}
