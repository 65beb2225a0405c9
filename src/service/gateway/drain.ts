/**
 * Drains a gateway before it exits (docs/reference/health.md):
 *
 * 1. `/ready` fails for `--drain-delay`, while all requests are still served.
 * 2. The listeners close. Each connection ends after its last response, and each WebSocket with code 1001.
 * 3. After `--drain-timeout`, the requests that still wait are answered with an error.
 *
 * Only SIGTERM comes from something that manages traffic. After Ctrl-C there is no delay and a short timeout.
 */
import type { Runtime } from '#service/runtime/runtime.ts'
import type { EdgeOptions } from '#service/options/roles/gateway.ts'
import type { Serving } from './serving.ts'

/** Time for a request that is already in transit on an idle connection. */
const IDLE_GRACE_MS = 500
const INTERRUPT_TIMEOUT_MS = 500
/** Time for callers to read the last responses. */
const FLUSH_MS = 1_500

/** Drains the gateway before it stops. @param reason the signal, or another reason for the shutdown */
export async function drainGateway(
  reason: string,
  { drainDelayMs, drainTimeoutMs }: Pick<EdgeOptions, 'drainDelayMs' | 'drainTimeoutMs'>,
  { serving, clock, log }: Pick<Runtime, 'clock' | 'log'> & { readonly serving: Serving },
): Promise<void> {
  const isManaged = reason === 'SIGTERM'
  // A gateway that has never had a head has never been ready.
  const delayMs = isManaged && serving.status()?.head ? drainDelayMs : 0
  const timeoutMs = isManaged ? drainTimeoutMs : Math.min(drainTimeoutMs, INTERRUPT_TIMEOUT_MS)
  serving.failReadiness()
  if (delayMs > 0) {
    log.info('draining: /ready fails, and requests are still served', { delayMs })
    await clock.sleep(delayMs)
  }
  await closeListeners(serving, { timeoutMs, hasTraffic: delayMs > 0 }, clock)
}

/** Performs steps 2 and 3. */
export async function closeListeners(
  serving: Pick<Serving, 'listeners' | 'answerWaiting'>,
  { timeoutMs, hasTraffic }: { readonly timeoutMs: number; readonly hasTraffic: boolean },
  clock: Runtime['clock'],
): Promise<void> {
  const grace = { graceMs: timeoutMs + FLUSH_MS, idleGraceMs: hasTraffic ? IDLE_GRACE_MS : 0 }
  const timeout = clock.after(timeoutMs, () => void serving.answerWaiting())
  await Promise.all(serving.listeners.map((listener) => listener.close(grace)))
  timeout.cancel()
}
