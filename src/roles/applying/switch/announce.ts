/** Keeps the highest announced block on the board. A request for a block up to it waits; a higher block does not exist. */
import type { FeedEffect } from '#protocol/feed/effects.ts'
import type { RecordBody } from '#protocol/feed/frames/records.ts'
import type { Board } from '#state/progress/board.ts'

/** @param effects of this record. After a move to a lower head, what was announced before is void (decision 37). */
export function announce(board: Board, body: RecordBody, effects: readonly FeedEffect[]): void {
  for (const effect of effects)
    if (effect.kind === 'headMoved' && effect.to.number < effect.from.number)
      board.setAnnounced(effect.to.number)
  if (body.kind === 'beat' || body.kind === 'headEvent') board.announce(body.head.number)
}
