/**
 * Health checks of a master: whether its node is connected and at the cluster's head, and whether
 * the feed still delivers records, such as the master's own heartbeats. A node that lags only briefly is
 * not reported.
 */
import { TOLERATED_LAG, windowBlocks } from '#ethereum/chain/block/window.ts'
import type { BlockTime } from '#master/block-time.ts'
import { notReadyReason } from '#base/telemetry/condition-table.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { FollowerDeps, FollowerOptions } from '#master/deps.ts'
import { masterLimits } from '#master/limits.ts'
import type { MasterConditions } from '#master/metrics.ts'
import { explainNoState } from '#master/profile/remedies.ts'
import type { ProfileTracker } from '#master/profile/tracker.ts'
import type { NodeHead } from './node-head.ts'
import type { ReportedState } from './reported-state.ts'

const SILENT_MS_MAX = masterLimits.feedSilenceTimeoutMs.value
const BEHIND_MS_MAX = masterLimits.clientLagTimeoutMs.value
const STALL_MS = masterLimits.clientStallTimeoutMs.value
const UNRESPONSIVE_MS = masterLimits.clientUnreachableTimeoutMs.value
const OWN_RECORDS_MISSING = "not even this master's heartbeats come back: check the feed host or the brokers"

export interface HealthParts {
  readonly options: Pick<FollowerOptions, 'heartbeatMs'>
  readonly deps: Pick<FollowerDeps, 'client' | 'clock'>
  readonly nodeHead: Pick<NodeHead, 'latest' | 'number'>
  readonly conditions: MasterConditions
  readonly blockTime: Pick<BlockTime, 'ms'>
  /** Returns the number of the cluster's head, or undefined while the master is not on the feed. */
  readonly clusterHead: () => number | undefined
}

/** Maintains the conditions `master/client-unreachable`, `master/client-behind` and `feed/silent`. */
export class HealthChecks {
  readonly #parts: HealthParts
  /** When the last feed record was received, including this master's own. */
  #lastRecordAtMs: number
  /** When the node was last not known to be behind the cluster. */
  #inSyncAtMs = 0

  constructor(parts: HealthParts) {
    this.#parts = parts
    this.#lastRecordAtMs = parts.deps.clock.nowMs()
  }

  /** Notes that the feed has delivered a record. */
  onRecord(): void {
    this.#lastRecordAtMs = this.#parts.deps.clock.nowMs()
  }

  /** Updates the conditions once per heartbeat interval, until the signal is aborted. */
  async run(signal: AbortSignal): Promise<void> {
    const { heartbeatMs } = this.#parts.options
    const { clock } = this.#parts.deps
    this.#inSyncAtMs = clock.nowMs()

    while (!signal.aborted) {
      const dueMs = clock.nowMs() + heartbeatMs
      await waitForTick(clock, heartbeatMs, signal).catch(() => {})
      if (signal.aborted) return

      // A late check means that this process was paused. Do not count that time against the feed or the node.
      const pausedMs = Math.max(0, clock.nowMs() - dueMs - heartbeatMs)
      this.#lastRecordAtMs = Math.min(clock.nowMs(), this.#lastRecordAtMs + pausedMs)
      this.#inSyncAtMs += pausedMs

      this.#checkReachable(pausedMs)
      this.#checkLag()
      this.#checkFeed()
    }
  }

  /** Reports a node without a connection, or one that has stopped responding on a connection that seems open. */
  #checkReachable(pausedMs: number): void {
    const { conditions } = this.#parts
    const { client } = this.#parts.deps
    const silentMs = client.silentMs?.() ?? 0

    if (!client.connected())
      conditions.set('master/client-unreachable', true, { reason: client.disconnectReason?.() })
    else if (silentMs - pausedMs > UNRESPONSIVE_MS)
      conditions.set('master/client-unreachable', true, {
        reason: `no response for ${Math.round(silentMs)} ms`,
      })
    else if (silentMs <= UNRESPONSIVE_MS) conditions.set('master/client-unreachable', false)
  }

  /** Reports a node that has been behind the cluster's head for too long. */
  #checkLag(): void {
    const { conditions } = this.#parts
    const { client, clock } = this.#parts.deps

    // Do not count the time in which the node does not respond, because its head is unknown then.
    const isHeadKnown = client.connected() && (client.silentMs?.() ?? 0) <= STALL_MS
    const lag = this.#lag()
    const isAtHead = lag <= windowBlocks(TOLERATED_LAG, this.#parts.blockTime.ms())
    if (isAtHead || !isHeadKnown) this.#inSyncAtMs = clock.nowMs()

    const isBehind = clock.nowMs() - this.#inSyncAtMs > BEHIND_MS_MAX
    if (conditions.has('master/client-unreachable')) conditions.withdraw('master/client-behind')
    else if (isBehind || isAtHead) conditions.set('master/client-behind', isBehind, { blocks: lag })
  }

  /**
   * Returns how many blocks the node is behind the cluster's head, or 0 if the node's head is unknown. The
   * master's phase is ignored: a node that has rewound takes its master out of the phase `serving`, and must
   * still count as behind.
   */
  #lag(): number {
    const { nodeHead, clusterHead } = this.#parts
    if (nodeHead.latest === undefined) return 0
    return (clusterHead() ?? 0) - nodeHead.number()
  }

  /** Reports a feed that is connected, but delivers no records. */
  #checkFeed(): void {
    const { conditions, clusterHead } = this.#parts
    const { clock } = this.#parts.deps

    // No records arrive before the feed is connected or while it is unreachable. Do not also report it as silent.
    if (clusterHead() === undefined || conditions.has('feed/unreachable')) {
      this.#lastRecordAtMs = clock.nowMs()
      conditions.withdraw('feed/silent')
    }

    // Attach the remedy only when the silence begins, so that it is not logged again when the silence ends.
    const isSilent = clock.nowMs() - this.#lastRecordAtMs > SILENT_MS_MAX
    conditions.set(
      'feed/silent',
      isSilent,
      conditions.has('feed/silent') ? {} : { remedy: OWN_RECORDS_MISSING },
    )
  }
}

/**
 * Sets `master/client-unsupported` if the node's profile shows that it lacks what the master needs to prove
 * blocks. A node that is merely not ready yet does not count.
 */
export function reportProfile(profile: ProfileTracker, conditions: MasterConditions): void {
  const now = profile.now()
  if (profile.isSufficient()) {
    conditions.set('master/client-unsupported', false)
  } else if (now.notReadyReason !== undefined) {
    conditions.withdraw('master/client-unsupported')
  } else {
    const { problem, remedy } = explainNoState(now)
    conditions.set('master/client-unsupported', true, { reason: problem, remedy })
  }
}

/** Returns the body of a 503 response to `/ready`, or undefined if this master's node can receive calls. */
export function masterNotReadyReason(
  { phase, maintaining }: ReportedState,
  conditions: MasterConditions,
): string | undefined {
  if (maintaining) return 'the node of this master is under maintenance'

  const reason = notReadyReason(conditions.all(), 'master')
  if (reason !== undefined) return reason
  return phase === 'serving' ? undefined : `this master is ${phase}`
}
