/**
 * The audit log: one JSON line for each API key change, rejected request and submitted transaction, and
 * optionally for every request. Lines never contain a key, path, header or parameter. The request id is the
 * only caller-supplied text.
 */
import type { Clock } from '#base/io/clock.ts'
import { transactionHash } from '#gateway/transactions/raw-transaction.ts'
import { canonicalParams } from '#ethereum/rpc/dialect/lenient-params.ts'
import { isSubmission } from '#ethereum/rpc/methods/method-table.ts'
import type { KeyChange } from './accounts.ts'
import type { Costs } from '#gateway/rate-limit/costs.ts'
import type { RequestCost } from '#gateway/rate-limit/rate-limiter.ts'

export interface AuditedRequest {
  readonly id: string | undefined
  readonly address: string
  /** The name of the API key, not its secret value. */
  readonly key: string | undefined
  readonly transport: 'http' | 'websocket'
  readonly status?: number | undefined
  readonly ms?: number
}

export interface Audit {
  request(audited: AuditedRequest, cost: RequestCost): void
  keyChanged(change: KeyChange): void
}

/**
 * Creates the audit log, which passes each JSON line to `append`. At level `all` it records every request;
 * otherwise only key changes, rejections and transactions.
 */
export function createAudit(
  { level, costs }: { readonly level: string; readonly costs: Costs },
  { clock, append }: { readonly clock: Clock; readonly append: (line: string) => void },
): Audit {
  const write = (fields: object): void => append(`${JSON.stringify({ timeMs: clock.wallMs(), ...fields })}\n`)

  return {
    keyChanged: write,
    request(audited, { calls, units, rejection }) {
      const sent = rejection === undefined ? calls.filter(({ method }) => isSubmission(method)) : []
      if (level !== 'all' && rejection === undefined && sent.length === 0) return

      const methods = [...new Set(calls.map(({ method }) => (costs.has(method) ? method : 'other')))]
      // Normalize the parameters before hashing, because these are the calls as they arrived, before
      // `--lenient-params` has rewritten them.
      const hashes = sent.flatMap(
        ({ method, params }) => transactionHash(canonicalParams(method, params)) ?? [],
      )

      write({
        event: 'request',
        ...audited,
        methods,
        calls: calls.length,
        units,
        rejected: rejection?.reason,
        transactions: sent.length === 0 ? undefined : hashes,
      })
    },
  }
}
