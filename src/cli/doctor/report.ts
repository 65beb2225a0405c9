/**
 * Runs the checks of `drover doctor` within a time limit, and turns their failures into findings, the lines
 * of its report.
 */
import { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Finding } from '#master/profile/findings.ts'

/**
 * The default time limit of a check. It exceeds the checks' own network timeouts, whose messages are more
 * precise and should therefore come first.
 */
export const CHECK_TIMEOUT_MS = 8_000

/**
 * Runs a check. If it throws a Fault, returns a failed finding with the Fault's message, which includes the
 * remedy.
 */
export async function attempt(
  topic: string,
  check: () => readonly Finding[] | Promise<readonly Finding[]>,
): Promise<readonly (Finding & { readonly code?: FaultCode })[]> {
  try {
    return await check()
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return [{ topic, status: 'failed', text: error.message, code: error.code }]
  }
}

/** Waits for work that may hang on the network or on DNS. @throws Fault net/timeout */
export async function inTime<T>(what: string, work: Promise<T>, timeoutMs = CHECK_TIMEOUT_MS): Promise<T> {
  const { promise, reject } = Promise.withResolvers<never>()
  const message = `no response from ${what} within ${timeoutMs / 1_000} s: check the address, DNS and the firewall`
  const timer = setTimeout(() => reject(new Fault('net/timeout', message)), timeoutMs)
  return Promise.race([work, promise]).finally(() => clearTimeout(timer))
}

/** Formats a duration in milliseconds, with one decimal if it is below 10. */
export function formatMs(ms: number): string {
  return `${ms.toFixed(ms < 10 ? 1 : 0)} ms`
}
