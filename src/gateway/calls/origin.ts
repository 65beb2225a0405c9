/** The origin of a call's response, which metrics and explanations report. forward/origin.ts determines it. */
import type { ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'

/** Who answered a call. A call that needed a node counts as `node`, even if a replica answered it. */
export const SOURCES = ['gateway', 'cache', 'replica', 'node', 'upstream'] as const
export type Source = (typeof SOURCES)[number]

export interface Origin {
  readonly source: Source
  /** Present if the call reached a node or an upstream. */
  readonly reason?: ForwardReason
  /** Present if the call shares the response of one that reached a node or an upstream for this reason. */
  readonly sharedReason?: ForwardReason
}
