/** The findings of `drover doctor` about a cluster file: how they are collected, and how they are printed. */
import { wrap } from '#cli/shared/options/help.ts'
import { Fault } from '#lib/fault.ts'
import type { Finding } from '#master/profile/findings.ts'

const STATUS_WIDTH = 9
const TOPIC_WIDTH_MIN = 14
const TEXT_WIDTH = 77
/** Longer than each check takes when its packets are dropped, so that its own, more precise message is the usual one. */
export const CHECK_TIMEOUT_MS = 8_000

/** Runs a check. A Fault becomes a failed finding, whose message already says what to do. */
export async function attempt(
  topic: string,
  check: () => readonly Finding[] | Promise<readonly Finding[]>,
): Promise<readonly (Finding & { readonly code?: string })[]> {
  try {
    return await check()
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return [{ topic, status: 'failed', text: error.message, code: error.code }]
  }
}

/** Waits for work that may hang on the network or on DNS. @throws Fault net/timeout */
export async function inTime<T>(what: string, work: Promise<T>): Promise<T> {
  const { promise, reject } = Promise.withResolvers<never>()
  const message = `no response from ${what} within ${CHECK_TIMEOUT_MS / 1_000} s: check the address, DNS and the firewall`
  const timer = setTimeout(() => reject(new Fault('net/timeout', message)), CHECK_TIMEOUT_MS)
  return Promise.race([work, promise]).finally(() => clearTimeout(timer))
}

/** Renders findings as a table. A remedy is never wrapped, so that its flags can be copied. */
export function renderFindings(findings: readonly Finding[]): string {
  const topicWidth = Math.max(TOPIC_WIDTH_MIN, ...findings.map(({ topic }) => topic.length + 2))
  const indent = `\n${' '.repeat(STATUS_WIDTH + topicWidth)}`
  const rows = findings.map(({ status, topic, text, remedy }) => {
    const remedies = remedy?.split('; or ').map((one, i) => `${i === 0 ? 'Fix:' : ' or:'} ${one}`) ?? []
    const lines = [...text.split('\n').flatMap((line) => wrap(line, TEXT_WIDTH).split('\n')), ...remedies]
    return `${status.padEnd(STATUS_WIDTH)}${topic.padEnd(topicWidth)}${lines.join(indent)}`
  })
  return rows.join('\n')
}

export function formatMs(ms: number): string {
  return `${ms.toFixed(ms < 10 ? 1 : 0)} ms`
}
