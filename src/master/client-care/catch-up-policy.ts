/**
 * Decides when a master may move its node's head, which is normally the job of the node's consensus client.
 * If that is down, the master can bring the node to the cluster's head by sending it the feed's blocks
 * through the Engine API.
 *
 * A node does not report who calls its Engine API, so the master can detect a consensus client only by
 * changes that it has not made itself. A consensus client that keeps setting the same head looks like one
 * that is down. The master therefore waits until a lagging node is idle, moves its head by one block as a
 * probe, and sends the remaining blocks only if that block stays the head. A longer first step would lock the
 * consensus client out, because geth refuses to go back more than 32 blocks.
 *
 * Invariant: after another program has moved the head back, the master sends nothing until that program has
 * brought the node to the cluster's head, or the node has been idle for `YIELD.minMs`. That time doubles with
 * each such move.
 */
import { type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'

/** How long a probe block must stay the head. A consensus client sets the head in every slot of 12 s. */
export const PROBE_MS = 15_000
/**
 * After how many sent blocks the master probes a second time. The first probe can miss a slow consensus
 * client, which may itself have set the probe block as the head.
 */
const SECOND_PROBE_BLOCKS = 16
/**
 * How long a node must be idle before a probe. It exceeds `PROBE_MS`, so that if two masters share a node,
 * the one that probes first continues and the other keeps waiting.
 */
export const IDLE_MS = 20_000
/** The bounds of the idle time that replaces `IDLE_MS` once another program has moved the head back. */
export const YIELD = { minMs: 600_000, maxMs: 86_400_000 }

/** The state of the node at one moment. */
export interface NodeReading {
  readonly head: BlockRef
  /** A fingerprint of the node's safe and finalized blocks. */
  readonly finality: string
  /** The ID of the connection to the node, which changes when the node restarts. */
  readonly connection: number | undefined
  /** How many blocks the node is behind the cluster's head. */
  readonly lag: number
  /** The lag up to which the node does not count as behind, at the chain's block time. */
  readonly toleratedLag: number
  /** True while the node is out of service for maintenance, or syncs from its peers. */
  readonly isBusy: boolean
}

/**
 * What the master does next:
 * - `level`: nothing, because the node needs no blocks.
 * - `busy`: wait, because the node is under maintenance or syncing.
 * - `watching`: wait until the lagging node has been idle for `IDLE_MS`.
 * - `probing`: wait to see whether the probe block stays the head.
 * - `yielding`: wait for longer, because another program has moved the head back.
 * - `send`: move the head to the next block.
 */
export type CatchUpStep = 'level' | 'busy' | 'watching' | 'probing' | 'yielding' | 'send'

export class CatchUpPolicy {
  #last: NodeReading | undefined

  /** How many blocks this master has sent since the last sign of another program. */
  #sent = 0
  #lastSent: BlockRef | undefined

  /** When the current wait began. */
  #sinceMs = 0
  /** How long the node must be idle before the next probe. */
  #idleMs = IDLE_MS
  /** True from the first block that is sent until the node has reached the cluster's head. */
  #isCatchingUp = false

  /**
   * Compares a reading with the previous one, and returns what to do now.
   *
   * A catch-up begins once the node is more than `toleratedLag` behind, and has been idle for
   * `#idleMs`. It goes on until the node has reached the cluster's head, with a pause of `PROBE_MS` after
   * each probe block. Any activity of another program ends it, and the wait begins again.
   */
  decide(node: NodeReading, nowMs: number): CatchUpStep {
    this.#observe(node, nowMs)

    if (node.lag <= 0) this.#isCatchingUp = false
    if (node.lag <= node.toleratedLag && !this.#isCatchingUp) return 'level'
    if (node.isBusy) return 'busy'

    const waitedMs = nowMs - this.#sinceMs
    if (this.#sent > 0) return waitedMs >= PROBE_MS ? 'send' : 'probing'
    if (waitedMs >= this.#idleMs) return 'send'
    return this.#idleMs > IDLE_MS ? 'yielding' : 'watching'
  }

  /** Records that the node has accepted `head` from this master. */
  moved(head: BlockRef, nowMs: number): void {
    // Begin to wait after a probe block. The second probe is skipped if only a few blocks remain.
    this.#sent++
    const isFar = (this.#last?.lag ?? 0) > SECOND_PROBE_BLOCKS
    const isProbe = this.#sent === 1 || (this.#sent === SECOND_PROBE_BLOCKS && isFar)
    if (isProbe) this.#sinceMs = nowMs

    this.#lastSent = head
    this.#last &&= { ...this.#last, head }
    this.#isCatchingUp = true
  }

  /** Starts the wait again, because another program has been active, or may have been unable to reach the node. */
  interrupt(nowMs: number): void {
    this.#sent = 0
    this.#sinceMs = nowMs
    this.#isCatchingUp = false
  }

  /** Returns whether this master has set the node's current head. */
  ownsHead(): boolean {
    return this.#lastSent?.hash === this.#last?.head.hash
  }

  /** Returns how long the node must be idle before the next probe. */
  idleMs(): number {
    return this.#idleMs
  }

  /** Compares a reading with the previous one, and restarts the wait if another program may have been active. */
  #observe(node: NodeReading, nowMs: number): void {
    const last = this.#last
    this.#last = node

    // Do not compare heads across a restart, because a node that has crashed moves its head back by itself.
    if (last === undefined || last.connection !== node.connection) return this.interrupt(nowMs)

    // Back off if another program has moved the head back, until it has brought the node to the cluster's head.
    if (node.head.number < last.head.number) {
      this.#idleMs = Math.min(Math.max(2 * this.#idleMs, YIELD.minMs), YIELD.maxMs)
    } else if (node.head.number > last.head.number && node.lag <= node.toleratedLag) {
      this.#idleMs = IDLE_MS
    }

    const isIdle = !node.isBusy && node.finality === last.finality && sameBlock(node.head, last.head)
    if (!isIdle) this.interrupt(nowMs)
  }
}
