/** The origin of a call's response, which metrics and explanations report. forward/origin.ts determines it. */
import type { ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'

/**
 * The possible sources of a response. A call that needed a node counts as `node`, even if a replica answered
 * it.
 */
export const SOURCES = ['gateway', 'cache', 'replica', 'node', 'upstream'] as const
export type Source = (typeof SOURCES)[number]

export interface Origin {
  readonly source: Source
  /** Why the call was forwarded. It is set only if the call reached a node or an upstream. */
  readonly reason?: ForwardReason
  /**
   * Set if the call got the response of an identical forwarded call: the reason for which that call was
   * forwarded.
   */
  readonly sharedReason?: ForwardReason
}
