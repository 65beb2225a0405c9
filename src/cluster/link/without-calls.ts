/** Keeps callers' calls out of the status pages on a gateway's public port. */
import type { PortableSummary } from './codec/master-status.ts'
import type { SelfCheckReport } from './self-check-report.ts'

/** Takes the place of a request or a value. */
const HIDDEN = '(see the log)'

interface WithCalls {
  readonly portable?: PortableSummary | undefined
  readonly selfCheck?: SelfCheckReport | undefined
}

/**
 * Removes the calls that have differed, and their results, from a gateway's status. They come from callers, or from
 * their transactions, so only the admin port and the logs show them.
 */
export function withoutCalls<Report extends WithCalls>(report: Report): Report {
  const { portable, selfCheck } = report
  const hidden = { request: HIDDEN, nodeValue: HIDDEN, replicaValue: HIDDEN }
  const differences = selfCheck?.differences.map((one) => ({
    ...one,
    ...hidden,
    field: one.field.replaceAll(/0x[\da-f]+/gi, '…'),
  }))

  return {
    ...report,
    portable: portable?.difference ? { ...portable, difference: undefined, hasDiffered: true } : portable,
    selfCheck: selfCheck && { ...selfCheck, differences },
  }
}
