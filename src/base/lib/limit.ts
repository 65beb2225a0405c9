/**
 * A fixed limit that an operator or a caller can reach and would look up. The code that enforces it reads `value`,
 * and `drover config show` and docs/reference/limits.md print the same object, so the docs cannot drift from the behaviour.
 * A limit that an operator should choose is a command-line option instead (base/lib/options.ts). An internal
 * bound is a plain constant with a comment.
 */
export interface Limit {
  readonly value: number
  readonly unit: LimitUnit
  /** A short description of the limited quantity. */
  readonly what: string
  /** What happens above the limit. */
  readonly over: string
}

/** Bytes and milliseconds are printed with readable units (8 MiB, 65s); the other units are counts. */
export type LimitUnit =
  | 'bytes'
  | 'ms'
  | 'percent'
  | 'requests'
  | 'calls'
  | 'gas'
  | 'connections'
  | 'blocks'
  | 'logs'
  | 'records'
  | 'spans'
  | 'values'
  | 'levels'
  | 'characters'
  | 'headers'
  | 'transactions'
  | 'attempts'
  | 'subscriptions'

/** Maps each name (camelCase, units last) to its limit. Each role has one table. */
export type LimitTable = Readonly<Record<string, Limit>>
