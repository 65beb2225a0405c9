/**
 * Delays the exit of a master that can no longer prove or publish blocks. Such a fault usually strikes all masters
 * at once, and gateways need one of them to reach a node (P9). So each goes on forwarding, and they restart in turn.
 */
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { masterLimits } from '#master/limits.ts'
import { type Session, setPhase } from './session.ts'

const TURN_MS = masterLimits.restartTurnMs.value
/** A master that has lost power together with the feed gets this long to start, before the first of the others exits. */
const FIRST_TURN_MS = 5_000
/** After these faults, a master must not act as a member of its cluster at all. */
const EXCLUDING =
  /^(options\/|handshake\/|store\/(foreign|locked)|master\/(duplicate-id|foreign-|old-schema))/

/** Returns true if a master may go on forwarding after this failure of its pipeline. */
export function mayOutlive({ options }: Session, error: unknown): boolean {
  return options.outlivesPipeline === true && !EXCLUDING.test(faultCode(error) ?? '')
}

/**
 * Returns the time until a master's next turn to restart, of at least `minMs`. Turns go by the wall clock, because the
 * masters may have lost the feed, which is all that connects them. They all find a truncated feed when it returns, so
 * their turns then count from now: the nodes are pruning the states of the lost blocks until the first has restarted.
 */
export function restartDelayMs(
  id: string,
  masters: readonly string[],
  { wallMs, minMs, isTruncated }: Record<'wallMs' | 'minMs', number> & { readonly isTruncated?: boolean },
): number {
  const order = [...new Set([id, ...masters])].sort()
  if (order.length === 1) return minMs
  const offsetMs = order.indexOf(id) * TURN_MS
  const roundMs = order.length * TURN_MS
  return minMs + (isTruncated ? FIRST_TURN_MS + offsetMs : roundMs - ((wallMs + minMs - offsetMs) % roundMs))
}

/** Reports the failure, and resolves when the master should exit or the signal is aborted. */
export async function forwardUntilRestart(
  session: Session,
  { error, masters }: { readonly error: unknown; readonly masters: readonly string[] },
  signal: AbortSignal,
): Promise<void> {
  const { clock } = session.deps
  const isTruncated = faultCode(error) === 'feed/truncated'
  // Another restart is unlikely to cure a fault that has kept this run from reaching the node's head.
  const mayRecur = session.processedHead === undefined && faultCode(error) !== 'feed/replaced' && !isTruncated
  const minMs = mayRecur ? masterLimits.restartBackoffMs.value : 0
  const delayMs = restartDelayMs(session.options.id, masters, { wallMs: clock.wallMs(), minMs, isTruncated })
  session.heartbeatNow = session.onFinality = session.clusterHead = () => undefined
  setPhase(session, 'syncing')
  session.conditions.set('master/pipeline-failed', true, {
    cause: faultCode(error),
    error: error instanceof Error && faultCode(error) === undefined ? error.stack : messageOf(error),
    exitInSeconds: Math.ceil(delayMs / 1_000),
  })
  session.statusChanged()
  await clock.sleep(delayMs, signal).catch(() => {}) // aborted: it exits now
}
