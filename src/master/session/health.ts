/**
 * Health checks of a master: whether its node is connected and at the cluster's head, and whether
 * the feed still delivers records, such as the master's own heartbeats. A node that lags only briefly is
 * not reported.
 */
import { notReadyReason } from '#base/telemetry/condition-table.ts'
import { waitForTick } from '#base/io/ticks.ts'
import { explainNoState } from '#master/profile/remedies.ts'
import type { Session } from './session.ts'
import { masterLimits } from '#master/limits.ts'

/**
 * A node counts as behind if it lags the cluster's head by more blocks than this. On a fast chain a reading
 * can be that stale.
 */
export const BEHIND_BLOCKS_MAX = 3
const SILENT_MS_MAX = masterLimits.feedSilenceTimeoutMs.value
const BEHIND_MS_MAX = masterLimits.clientLagTimeoutMs.value
const STALL_MS = masterLimits.clientStallTimeoutMs.value
const UNRESPONSIVE_MS = masterLimits.clientUnreachableTimeoutMs.value
const OWN_RECORDS_MISSING = "not even this master's heartbeats come back: check the feed host or the brokers"

/** Updates the health conditions once per heartbeat interval, until the signal is aborted. */
export async function watchHealth(session: Session, signal: AbortSignal): Promise<void> {
  const { conditions, options, deps } = session
  const { client, clock } = deps
  let inSyncAtMs = clock.nowMs()
  while (!signal.aborted) {
    const dueMs = clock.nowMs() + options.heartbeatMs
    await waitForTick(clock, options.heartbeatMs, signal).catch(() => {})
    if (signal.aborted) return
    // A late check means that this process was paused, which is not the fault of the feed or the node.
    const lateMs = Math.max(0, clock.nowMs() - dueMs - options.heartbeatMs)
    session.lastRecordAtMs = Math.min(clock.nowMs(), session.lastRecordAtMs + lateMs)
    inSyncAtMs += lateMs
    checkReachable(session, lateMs)
    // The head of a node that does not respond is unknown.
    const isKnown = client.connected() && (client.silentMs?.() ?? 0) <= STALL_MS
    const behind = clientLag(session)
    if (behind <= BEHIND_BLOCKS_MAX || !isKnown) inSyncAtMs = clock.nowMs()
    const isBehind = clock.nowMs() - inSyncAtMs > BEHIND_MS_MAX
    if (conditions.has('master/client-unreachable')) conditions.withdraw('master/client-behind')
    else if (isBehind || behind <= BEHIND_BLOCKS_MAX)
      conditions.set('master/client-behind', isBehind, { blocks: behind })
    // No records arrive before the feed is connected or while it is unreachable. Do not also report it as
    // silent.
    if (session.clusterHead() === undefined || conditions.has('feed/unreachable')) {
      session.lastRecordAtMs = clock.nowMs()
      conditions.withdraw('feed/silent')
    }
    conditions.set('feed/silent', clock.nowMs() - session.lastRecordAtMs > SILENT_MS_MAX, {
      ...(!conditions.has('feed/silent') && { remedy: OWN_RECORDS_MISSING }),
    })
  }
}

/** Reports a node without a connection, or one that has stopped responding on a connection that seems open. */
function checkReachable({ conditions, deps: { client } }: Session, pausedMs: number): void {
  const silentMs = client.silentMs?.() ?? 0
  if (!client.connected())
    conditions.set('master/client-unreachable', true, { reason: client.disconnectReason?.() })
  else if (silentMs - pausedMs > UNRESPONSIVE_MS)
    conditions.set('master/client-unreachable', true, {
      reason: `no response for ${Math.round(silentMs)} ms`,
    })
  else if (silentMs <= UNRESPONSIVE_MS) conditions.set('master/client-unreachable', false)
}

/** Sets the condition that follows from the node's profile. */
export function reportProfile({ profile, conditions }: Session): void {
  if (profile === undefined) return
  const now = profile.now()
  if (profile.isSufficient()) conditions.set('master/client-unsupported', false)
  else if (now.notReadyReason !== undefined) conditions.withdraw('master/client-unsupported')
  else {
    const { problem, remedy } = explainNoState(now)
    conditions.set('master/client-unsupported', true, { reason: problem, remedy })
  }
}

/** Returns how far the node is behind the cluster, in any phase: a node that has rewound ends `serving`. */
function clientLag({ clientHead, polledNumber = 0, clusterHead }: Session): number {
  return clientHead === undefined ? 0 : (clusterHead() ?? 0) - Math.max(clientHead.number, polledNumber)
}

/** Returns the body of a 503 response to `/ready`, or undefined if this master's node can receive calls. */
export function masterNotReadyReason({ phase, maintaining, conditions }: Session): string | undefined {
  if (maintaining) return 'the node of this master is under maintenance'
  return (
    notReadyReason(conditions.all(), 'master') ??
    (phase === 'serving' ? undefined : `this master is ${phase}`)
  )
}
