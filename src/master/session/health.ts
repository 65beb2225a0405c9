/**
 * Health checks of a master: whether its execution client is connected and at the cluster's head, and whether
 * the feed still delivers records, such as the master's own heartbeats. A client that lags only briefly is
 * not reported.
 */
import { notReadyReason } from '#telemetry/condition-table.ts'
import { explainNoState } from '#master/profile/remedies.ts'
import type { Session } from './session.ts'
import { masterLimits } from '#master/limits.ts'

/**
 * A client counts as behind if it lags the cluster's head by more blocks than this. On a fast chain a reading
 * can be that stale.
 */
export const BEHIND_BLOCKS_MAX = 3
const SILENT_MS_MAX = masterLimits.feedSilenceTimeoutMs.value
const BEHIND_MS_MAX = masterLimits.clientLagTimeoutMs.value

/** Updates the health conditions once per heartbeat interval, until the signal is aborted. */
export async function watchHealth(session: Session, signal: AbortSignal): Promise<void> {
  const { conditions, options, deps } = session
  const { client, clock } = deps
  let inSyncAtMs = clock.nowMs()
  while (!signal.aborted) {
    const dueMs = clock.nowMs() + options.heartbeatMs
    await clock.sleep(options.heartbeatMs, signal).catch(() => {})
    if (signal.aborted) return
    // A late check means that this process was paused, which is not the fault of the feed or the client.
    const lateMs = Math.max(0, clock.nowMs() - dueMs - options.heartbeatMs)
    session.lastRecordAtMs = Math.min(clock.nowMs(), session.lastRecordAtMs + lateMs)
    inSyncAtMs += lateMs
    const reason = client.disconnectReason?.()
    conditions.set('master/client-unreachable', !client.connected(), reason === undefined ? {} : { reason })
    const behind = session.phase === 'serving' ? (session.clusterHead() ?? 0) - clientNumber(session) : 0
    if (behind <= BEHIND_BLOCKS_MAX) inSyncAtMs = clock.nowMs()
    const isBehind = clock.nowMs() - inSyncAtMs > BEHIND_MS_MAX
    conditions.set('master/client-behind', isBehind, { blocks: behind })
    // No records arrive before the feed is connected or while it is unreachable. Do not also report it as
    // silent.
    if (session.clusterHead() === undefined || conditions.has('feed/unreachable'))
      session.lastRecordAtMs = clock.nowMs()
    conditions.set('feed/silent', clock.nowMs() - session.lastRecordAtMs > SILENT_MS_MAX)
  }
}

/** Sets the condition that follows from the client's profile. */
export function reportProfile({ profile, conditions }: Session): void {
  if (profile === undefined) return
  const now = profile.now()
  if (profile.isSufficient() || now.notReadyReason !== undefined)
    conditions.set('master/client-unsupported', false)
  else {
    const { problem, remedy } = explainNoState(now)
    conditions.set('master/client-unsupported', true, { reason: problem, remedy })
  }
}

function clientNumber({ clientHead }: Session): number {
  return clientHead?.number ?? 0
}

/** Returns the body of a 503 response to `/ready`, or undefined if this master's client can receive calls. */
export function masterNotReadyReason({ phase, maintaining, conditions }: Session): string | undefined {
  if (maintaining) return 'the execution client of this master is under maintenance'
  return notReadyReason(conditions.all()) ?? (phase === 'serving' ? undefined : `this master is ${phase}`)
}
