/**
 * Tracks the highest block number that masters have announced, and shares it with the RPC threads. A request
 * for a block up to that number waits for it; a higher block is treated as nonexistent.
 *
 * A master reports its node's head in two kinds of record: in periodic heartbeats, and in a *head event* for
 * each block that it publishes. The announced number is the maximum of the cluster's head and each master's
 * latest report. It falls when masters retract a block or stop sending heartbeats, and each heartbeat
 * supersedes its master's earlier reports.
 */
import type { Clock } from '#base/io/clock.ts'
import type { FeedEffect } from '#cluster/feed/fork-choice/effects.ts'
import type { FeedRecord } from '#cluster/feed/records/records.ts'
import type { FeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'

/**
 * A master's report expires after this long: 3 × the longest heartbeat interval of 10 s. Fork choice detects
 * a silent master by counting the heartbeats of the others, but that cannot serve as the timeout, because
 * masters send at different rates.
 */
const SILENT_MS = 30_000

/** Passes a record to fork choice, updates the announced number, and returns the decisions of fork choice. */
export type AnnouncingStep = (position: number, record: FeedRecord) => FeedEffect[]

/**
 * Wraps `machine.step`, which passes a record to fork choice, so that each record also updates the shared
 * status. Besides the announced number, it updates the *rollbacks*: a summary of when, and from how high, the
 * feed has lowered its head and safe block.
 */
export function announcingStep(
  machine: FeedMachine,
  { sharedStatus, clock }: { readonly sharedStatus: SharedStatus; readonly clock: Pick<Clock, 'nowMs'> },
): AnnouncingStep {
  /** The head of each master's node, by master ID. */
  const reported = new Map<string, { readonly number: number; readonly atMs: number }>()
  sharedStatus.setRollbacks(machine.rollbacks())

  return (position, record) => {
    const { body, producer } = record
    /** The number of the block in this master's previous head event. */
    const before = machine.headOf(producer)?.number ?? 0
    const effects = machine.step(position, record)
    sharedStatus.setRollbacks(machine.rollbacks())
    const atMs = clock.nowMs()

    // Discard all reports if the head has moved down. A master whose head is still higher reports it again in its
    // next heartbeat.
    if (effects.some((effect) => effect.kind === 'headMoved' && effect.to.number < effect.from.number))
      reported.clear()

    // Record the head that the record reports, provided that fork choice has accepted the record.
    const reportsHead = body.kind === 'heartbeat' || body.kind === 'headEvent'
    if (reportsHead && machine.positionOf(producer) === position) {
      // A master that lags its node reports the node's head in its heartbeats, but lower blocks in its head
      // events, while it publishes them one by one. Keep the higher number in that case.
      const isCatchingUp = body.kind === 'headEvent' && body.head.number >= before
      const number = Math.max(body.head.number, isCatchingUp ? (reported.get(producer)?.number ?? 0) : 0)
      reported.set(producer, { number, atMs })
    }

    // Announce the highest report. Drop the reports of masters that are silent, or that fork choice has
    // forgotten because there were too many.
    let highest = machine.heads()?.head.number ?? 0
    for (const [id, last] of reported)
      if (atMs - last.atMs > SILENT_MS || machine.positionOf(id) === undefined) reported.delete(id)
      else highest = Math.max(highest, last.number)
    sharedStatus.announce(highest)

    return effects
  }
}
