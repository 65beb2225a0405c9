/**
 * The monotonicity check that a head must pass to be served, once the members have agreed on it and enough
 * replicas have it. The served position and the finalized block number never decrease. Nothing is served
 * below the end of the feed as read after this gateway started, because earlier runs may have served up to
 * that end.
 *
 * A standalone gateway serves such a head at once. In a gateway group it is only a proposal, and the protocol
 * in `../leases/` switches all gateways together.
 */
import { type DecidedHead, sameHead } from '#ethereum/chain/block/decided-head.ts'

export interface HeadSwitch {
  /** The first position that may be served; undefined until the feed's end is known and applied. */
  from: number | undefined
  /** Undefined until a head can be served. Requests wait until then. */
  served: DecidedHead | undefined
}

export type HeadSwitchInput =
  /** A replica has applied the feed up to its end, and its head was decided at this position. */
  | { readonly kind: 'endApplied'; readonly position: number }
  | { readonly kind: 'propose'; readonly head: DecidedHead }

export interface HeadSwitchEffect {
  readonly kind: 'serve'
  readonly head: DecidedHead
}

export function createHeadSwitch(): HeadSwitch {
  return { from: undefined, served: undefined }
}

/** Applies one input, in place. Returns a `serve` effect if it has accepted a proposed head. */
export function stepHeadSwitch(view: HeadSwitch, input: HeadSwitchInput): readonly HeadSwitchEffect[] {
  if (input.kind === 'endApplied') {
    view.from ??= input.position
    return []
  }

  if (!mayFollow(view, input.head)) return []
  view.served = input.head
  return [{ kind: 'serve', head: input.head }]
}

/**
 * Returns whether a head may be served next. A different head at the served position is a correction: most
 * replicas report another head there than the minority whose report was served.
 */
function mayFollow({ from, served }: HeadSwitch, head: DecidedHead): boolean {
  if (from === undefined || head.position < from) return false
  if (served === undefined) return true

  if (head.finalized.number < served.finalized.number) return false
  return head.position > served.position || (head.position === served.position && !sameHead(head, served))
}
