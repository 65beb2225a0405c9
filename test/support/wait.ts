/** Waiting in tests: polls for a condition, and scales every timeout by DROVER_TEST_TIMEOUT_SCALE. */
import { setTimeout as sleep } from 'node:timers/promises'

const PROBE_EVERY_MS = 20
const SCALE = readScale()

/** Scales a timeout for a slow or busy machine. Use it for every deadline whose expiry fails a test. */
export function scaled(timeoutMs: number): number {
  return Math.ceil(timeoutMs * SCALE)
}

/**
 * Polls `probe` until it returns a value other than undefined, and resolves with that value.
 *
 * @param timeoutMs the timeout before scaling
 * @throws on timeout, with `what` in the message and the probe's last error as the cause
 */
export async function waitFor<T>(
  what: string,
  timeoutMs: number,
  probe: () => Promise<T | undefined> | T | undefined,
): Promise<T> {
  const limitMs = scaled(timeoutMs)
  let last: unknown
  for (const end = performance.now() + limitMs; performance.now() < end; await sleep(PROBE_EVERY_MS)) {
    try {
      const value = await probe()
      if (value !== undefined) return value
    } catch (error) {
      last = error
    }
  }
  throw new Error(`timeout after ${limitMs} ms, waiting for: ${what}`, { cause: last })
}

function readScale(): number {
  const text = process.env['DROVER_TEST_TIMEOUT_SCALE'] || '1'
  const scale = Number(text)
  // Above the limit, the longest timeouts would overflow a timer.
  if (scale > 0 && scale <= 100) return scale
  throw new Error(`DROVER_TEST_TIMEOUT_SCALE must be a number above 0 and at most 100, not ${text}`)
}
