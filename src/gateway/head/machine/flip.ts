/**
 * Decides what may be served. It stands between heads that are decided and held by enough replicas, and the
 * requests of users. Nothing is served below the feed's end as read after this gateway started; earlier runs
 * served nothing above that end. The served position and the finalized number never decrease.
 *
 * A single gateway serves such a head at once. Among several gateways it is only a proposal, and `grants/`
 * moves all of them together.
 */
import { type DecidedHead, sameHead } from '#chain/block/decided-head.ts'

export interface Flip {
  /** The first position that may be served; undefined until the feed's end is known and applied. */
  from: number | undefined
  /** Undefined means "not now": requests wait. */
  served: DecidedHead | undefined
}

export type FlipInput =
  /** A replica has applied the feed to its end, and this position decided its head. */
  | { readonly kind: 'endApplied'; readonly position: number }
  | { readonly kind: 'propose'; readonly head: DecidedHead }

export interface FlipEffect {
  readonly kind: 'serve'
  readonly head: DecidedHead
}

export function createFlip(): Flip {
  return { from: undefined, served: undefined }
}

export function stepFlip(view: Flip, input: FlipInput): readonly FlipEffect[] {
  if (input.kind === 'endApplied') {
    view.from ??= input.position
    return []
  }
  if (!mayFollow(view, input.head)) return []
  view.served = input.head
  return [{ kind: 'serve', head: input.head }]
}

/**
 * A different head at the served position is a correction: the groups have overruled an earlier minority
 * claim.
 */
function mayFollow({ from, served }: Flip, head: DecidedHead): boolean {
  if (from === undefined || head.position < from) return false
  if (served === undefined) return true
  if (head.finalized.number < served.finalized.number) return false
  return head.position > served.position || (head.position === served.position && !sameHead(head, served))
}
