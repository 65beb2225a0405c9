/**
 * Delays the exit of a master whose *pipeline*, the tasks that prove and publish blocks, has failed. Such a
 * fault usually affects all masters at once, and gateways need one of them to reach a node (P9 in
 * docs/internals/promises.md). Each master therefore goes on forwarding calls. They exit one after another,
 * in the order of their ids, and their supervisors restart them.
 */
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { FollowerDeps, FollowerOptions } from './deps.ts'
import { masterLimits } from './limits.ts'
import type { MasterConditions } from './metrics.ts'
import type { NodeHead } from './status/node-head.ts'
import type { ReportedState } from './status/reported-state.ts'

/** The time between the exits of two masters. */
const RESTART_INTERVAL_MS = masterLimits.restartIntervalMs.value
/**
 * The delay of the first exit after the feed was *truncated*, which means that it has lost its newest
 * records. If a master has lost power together with the feed host, this lets it start before any other master
 * exits.
 */
const FIRST_RESTART_MS = 5_000
/** Matches the codes of faults after which a master must not act as a member of its cluster at all. */
const EXCLUDING =
  /^(options\/|handshake\/|store\/(foreign|locked)|master\/(duplicate-id|foreign-|old-schema))/

/** A failure of the pipeline, and the time for which the master goes on forwarding after it. */
interface Restart {
  readonly error: unknown
  readonly delayMs: number
}

/** Returns true if a master may go on forwarding after this failure of its pipeline. */
export function mayOutlive(options: FollowerOptions, error: unknown): boolean {
  return options.outlivesPipeline === true && !EXCLUDING.test(faultCode(error) ?? '')
}

interface PlanParts {
  readonly options: Pick<FollowerOptions, 'id'>
  readonly deps: Pick<FollowerDeps, 'clock'>
  readonly nodeHead: NodeHead
}

/** Decides when this master exits after a failure of its pipeline. `masters` has the ids of those on the feed. */
export function planRestart(
  { options, deps, nodeHead }: PlanParts,
  error: unknown,
  masters: readonly string[],
): Restart {
  const code = faultCode(error)
  const isTruncated = code === 'feed/truncated'

  // Back off if this run has never finished with a head of the node (`processed`), because the fault is then
  // likely to recur after a restart. A replaced or truncated feed is exempt.
  const mayRecur = nodeHead.processed === undefined && code !== 'feed/replaced' && !isTruncated
  const minMs = mayRecur ? masterLimits.restartBackoffMs.value : 0

  const delayMs = restartDelayMs(options.id, masters, { wallMs: deps.clock.wallMs(), minMs, isTruncated })
  return { error, delayMs }
}

/**
 * Returns the time until a master's next *slot*, its turn to exit, which is at least `minMs`. The masters'
 * slots are `RESTART_INTERVAL_MS` apart, in the order of their ids. A master without any other waits only for
 * `minMs`.
 */
export function restartDelayMs(
  id: string,
  masters: readonly string[],
  { wallMs, minMs, isTruncated }: Record<'wallMs' | 'minMs', number> & { readonly isTruncated?: boolean },
): number {
  const order = [...new Set([id, ...masters])].sort()
  if (order.length === 1) return minMs

  // After a truncation, count the slots from now, because all masters detect it at the same time, when the
  // feed returns. The first restart is urgent, because until then the nodes keep pruning the states of the
  // lost blocks.
  const offsetMs = order.indexOf(id) * RESTART_INTERVAL_MS
  if (isTruncated) return minMs + FIRST_RESTART_MS + offsetMs

  // Otherwise derive the slots from the wall clock, because the masters may have lost the feed, and have no
  // other way to coordinate.
  const roundMs = order.length * RESTART_INTERVAL_MS
  const untilSlotMs = roundMs - ((wallMs + minMs - offsetMs) % roundMs)
  return minMs + untilSlotMs
}

interface ForwardParts {
  readonly deps: Pick<FollowerDeps, 'clock'>
  readonly reported: ReportedState
  readonly conditions: MasterConditions
  readonly statusSource: { changed(): void }
}

/** Reports the failure, and resolves when the master should exit or the signal is aborted. */
export async function forwardUntilRestart(
  { deps, reported, conditions, statusSource }: ForwardParts,
  { error, delayMs }: Restart,
  signal: AbortSignal,
): Promise<void> {
  reported.setPhase('syncing')
  conditions.set('master/pipeline-failed', true, {
    cause: faultCode(error),
    error: error instanceof Error && faultCode(error) === undefined ? error.stack : messageOf(error),
    exitInSeconds: Math.ceil(delayMs / 1_000),
  })
  statusSource.changed()

  await deps.clock.sleep(delayMs, signal).catch(() => {}) // if the signal is aborted, the master exits now
}
