/**
 * Drains a gateway before it exits (docs/reference/health.md):
 *
 * 1. `/ready` fails for `--drain-delay`, while all requests are still served.
 * 2. The listeners close. Each connection ends after its last response, and each WebSocket with code 1001.
 * 3. After `--drain-timeout`, the requests that still wait are answered with an error.
 *
 * The delay applies only after SIGTERM, which an orchestrator or a service manager sends. After Ctrl-C, no
 * load balancer is expected to react, so there is no delay and the timeout is short.
 */
import type { Runtime } from '#service/runtime/runtime.ts'
import type { EdgeOptions } from '#service/options/roles/gateway.ts'
import type { MainThread } from './main-thread.ts'

/** Time for a request that is already in transit on an idle connection. */
const IDLE_GRACE_MS = 500
/** Caps `--drain-timeout` if the reason for the shutdown is not SIGTERM. */
const INTERRUPT_TIMEOUT_MS = 500
/** Time for callers to read the last responses. */
const FLUSH_MS = 1_500

/** Drains the gateway before it stops. @param reason the signal, or another reason for the shutdown */
export async function drainGateway(
  reason: string,
  { drainDelayMs, drainTimeoutMs }: Pick<EdgeOptions, 'drainDelayMs' | 'drainTimeoutMs'>,
  { serving, clock, log }: Pick<Runtime, 'clock' | 'log'> & { readonly serving: MainThread },
): Promise<void> {
  await serving.failReadiness()

  const isManaged = reason === 'SIGTERM'
  // Skip the delay if the gateway has no head yet. It has never been ready, so no load balancer sends it
  // requests.
  const delayMs = isManaged && serving.status()?.head ? drainDelayMs : 0
  const timeoutMs = isManaged ? drainTimeoutMs : Math.min(drainTimeoutMs, INTERRUPT_TIMEOUT_MS)

  if (delayMs > 0) {
    log.info('draining: /ready fails, and requests are still served', { delayMs })
    await clock.sleep(delayMs)
  }

  // Give idle connections a grace period only if callers may still be sending requests.
  const timeout = clock.after(timeoutMs, () => void serving.answerWaiting())
  await serving.closeListeners({
    graceMs: timeoutMs + FLUSH_MS,
    idleGraceMs: delayMs > 0 ? IDLE_GRACE_MS : 0,
  })
  timeout.cancel()
}
