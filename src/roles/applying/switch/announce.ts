/** Keeps the highest announced block on the board. A request for a block up to it waits; a higher block does not exist. */
import type { FeedEffect } from '#protocol/feed/effects.ts'
import type { FeedRecord } from '#protocol/feed/frames/records.ts'
import type { FeedMachine } from '#protocol/feed/machine.ts'
import type { Board } from '#state/progress/board.ts'

/**
 * Gives a record to the machine, and returns its effects. When the cluster or one master moves to a lower head, what
 * was announced before is void (decision 37). A master that is still higher says so again with its next beat.
 */
export function stepAndAnnounce(
  machine: FeedMachine,
  board: Board,
  position: number,
  record: FeedRecord,
): FeedEffect[] {
  const { body, producer } = record
  const before = machine.headOf(producer)?.number ?? 0
  const effects = machine.step(position, record)
  const isLower =
    (machine.headOf(producer)?.number ?? before) < before ||
    effects.some((effect) => effect.kind === 'headMoved' && effect.to.number < effect.from.number)
  if (isLower) board.setAnnounced(machine.heads()?.head.number ?? 0)
  if (body.kind === 'beat' || body.kind === 'headEvent') board.announce(body.head.number)
  return effects
}
