/**
 * Keeps the highest announced block on the board. A request for a block up to it waits; a higher block does not exist.
 * It is the highest of the cluster's head and of what each master says now. So it falls when the masters take a block
 * back or fall silent, and each beat corrects what its master said before (decision 37).
 */
import type { Clock } from '#io/clock.ts'
import type { FeedEffect } from '#feed/fork-choice/effects.ts'
import type { FeedRecord } from '#feed/records/records.ts'
import type { FeedMachine } from '#feed/fork-choice/machine.ts'
import type { Board } from '#store/progress/shared-status.ts'

/** Three of the longest beat intervals. The machine's count of beats would not do: masters beat at different rates. */
const SILENT_MS = 30_000

/** Gives a record to the machine, and returns its effects. */
export type AnnouncingStep = (position: number, record: FeedRecord) => FeedEffect[]

export function announcingStep(
  machine: FeedMachine,
  { board, clock }: { readonly board: Board; readonly clock: Pick<Clock, 'nowMs'> },
): AnnouncingStep {
  /** By master: the head of its client. */
  const said = new Map<string, { readonly number: number; readonly atMs: number }>()
  return (position, record) => {
    const { body, producer } = record
    const before = machine.headOf(producer)?.number ?? 0
    const effects = machine.step(position, record)
    const atMs = clock.nowMs()
    // A master that is still higher says so again with its next beat.
    if (effects.some((effect) => effect.kind === 'headMoved' && effect.to.number < effect.from.number))
      said.clear()
    if ((body.kind === 'beat' || body.kind === 'headEvent') && machine.positionOf(producer) === position) {
      // A master that is behind its client names each block on its way up to the head of its beats.
      const isOnItsWay = body.kind === 'headEvent' && body.head.number >= before
      const number = Math.max(body.head.number, isOnItsWay ? (said.get(producer)?.number ?? 0) : 0)
      said.set(producer, { number, atMs })
    }
    let highest = machine.heads()?.head.number ?? 0
    for (const [id, last] of said)
      if (atMs - last.atMs > SILENT_MS || machine.positionOf(id) === undefined) said.delete(id)
      else highest = Math.max(highest, last.number)
    board.announce(highest)
    return effects
  }
}
