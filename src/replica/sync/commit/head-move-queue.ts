/** Queues head moves (the blocks removed and added) until the RPC threads are notified of them. */
import { type HeadMove, MOVE_BLOCKS_MAX, MOVES_KEPT_MAX } from '#chain/block/head-move.ts'
import type { FeedEffect } from '#feed/fork-choice/effects.ts'

export class HeadMoveQueue {
  #moves: HeadMove[] = []

  push(position: number, { join, undo, apply }: Extract<FeedEffect, { kind: 'headMoved' }>): void {
    // A block whose frame is merely replaced stays canonical, and its header commits to the same logs.
    const same = apply.filter(({ hash }, i) => hash === undo.at(-1 - i)?.hash)
    const [removed, added] = [undo.slice(0, undo.length - same.length), apply.slice(same.length)]
    const count = removed.length + added.length
    if (count === 0) return
    const change = count > MOVE_BLOCKS_MAX ? 'cut' : { join: same.at(-1) ?? join, removed, added }
    if (this.#moves.push({ position, change }) > MOVES_KEPT_MAX) this.#moves.shift()
  }

  drain(): readonly HeadMove[] {
    return this.#moves.splice(0)
  }
}
