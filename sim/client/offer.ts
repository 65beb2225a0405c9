/** The sources of state changes that a simulated node offers on a chain with a fork, and the lies that it may tell. */

export const CHANGE_SOURCES = ['bal', 'outcome', 'tracer', 'snap'] as const
export type ChangeSourceName = (typeof CHANGE_SOURCES)[number]

/**
 * - `hidden`, `added`, `altered`: a change in the access list, the outcome and the trace.
 * - `nodes`: a byte of each proof and of each response over snap/1.
 * - `body`, `receipts`: a byte under that root, in the raw form and in the JSON.
 * - `json`: proven fields of transactions, receipts and logs, but only in the JSON.
 */
export const LIES = ['hidden', 'added', 'altered', 'nodes', 'body', 'receipts', 'json'] as const
export type Lie = (typeof LIES)[number]

/** What a node of a chain with a fork currently serves. */
export interface Offer {
  /** Its chain config. */
  config: object
  sources: readonly ChangeSourceName[]
  readonly servesRaw: boolean
  /** If true, it serves no source, and no proofs. */
  isWithheld: boolean
  lie: Lie | undefined
}

export function offers({ sources, isWithheld }: Offer, source: ChangeSourceName): boolean {
  return !isWithheld && sources.includes(source)
}

/** Returns a copy with another last byte. */
export function withAlteredByte(bytes: Uint8Array): Uint8Array {
  return bytes.map((byte, i) => (i === bytes.length - 1 ? byte ^ 1 : byte))
}
