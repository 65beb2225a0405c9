/** Decodes the filter object of Parity's `trace_filter`. */
import { failed } from '#rpc/errors.ts'
import { objectOf, listOf, unmarshal } from './go-struct.ts'
import { address, LATEST, type NumberSelector, numberSelector } from './params.ts'

export interface TraceFilter {
  readonly from: NumberSelector
  readonly to: NumberSelector
  /** Senders and recipients of a call frame. An empty list matches any address. */
  readonly fromAddresses: readonly Uint8Array[]
  readonly toAddresses: readonly Uint8Array[]
  /** `union` requires one of the two lists to match, and `intersection` both. */
  readonly mode: 'union' | 'intersection'
  /** Number of matching traces to skip. */
  readonly after: number
  readonly count: number
}

/**
 * Decodes parameter `index` as a trace filter. The range defaults to the latest block.
 *
 * @throws RpcFailure
 */
export function traceFilter(value: unknown, index: number): TraceFilter {
  return unmarshal((state) => {
    const into = { index, type: 'TraceFilter' }
    const json = (objectOf(value, into, state) ?? {}) as Readonly<Record<string, unknown>>
    const addresses = (name: string): Uint8Array[] =>
      (listOf(json[name] ?? [], { ...into, field: `TraceFilter.${name}` }, state) ?? []).map((one) =>
        address(one, index),
      )
    const { mode = 'union' } = json
    if (mode !== 'union' && mode !== 'intersection')
      throw failed('invalidParams', `invalid argument ${index}: mode must be union or intersection`)
    return {
      from: numberSelector(json['fromBlock'] ?? LATEST.tag, index),
      to: numberSelector(json['toBlock'] ?? LATEST.tag, index),
      fromAddresses: addresses('fromAddress'),
      toAddresses: addresses('toAddress'),
      mode,
      after: nonNegativeInteger(json['after'] ?? 0, index),
      count: nonNegativeInteger(json['count'] ?? Number.MAX_SAFE_INTEGER, index),
    }
  })
}

function nonNegativeInteger(value: unknown, index: number): number {
  const number = typeof value === 'string' && /^0x[0-9a-f]+$/i.test(value) ? Number(value) : value
  if (typeof number === 'number' && Number.isSafeInteger(number) && number >= 0) return number
  throw failed('invalidParams', `invalid argument ${index}: after and count must be non-negative integers`)
}
