/**
 * Gives JSON-RPC handlers the fork rules of a block. The master decides for each block whether its rules are
 * *trusted*, which means that they may be used to execute calls there, and the store keeps that decision.
 * Without trusted rules, a handler must not run code or apply a fee rule. These functions then throw
 * `chain/unknown-fork`, as the chain config does after an unknown fork, and the call is forwarded.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { ChainConfig, Rules } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { Fault, unlessFault } from '#base/lib/fault.ts'
import type { StoreView } from '#store/store-view.ts'

/** The fields of an `RpcContext` that decide whether a block has trusted rules. */
interface View {
  readonly storeView: StoreView
  readonly head: HeadContext
  /** The highest block that a master has announced. It may not have reached the store yet. */
  readonly announcedNumber: number
  readonly config: ChainConfig
  /** If true, `config` also applies to blocks for which the master had no trusted rules. */
  readonly usesNearestRules?: boolean
}

/**
 * Returns the rules of a block, which may also be later than the head or older than the store.
 *
 * @throws Fault chain/unknown-fork
 */
export function rulesOfBlock(context: View, number: number, timestamp: number): Rules {
  requireRules(context, number)
  return context.config.rulesAt(number, timestamp)
}

/**
 * Checks that the master had trusted rules for a block. A block that is not stored counts like the nearest
 * stored one.
 *
 * A store that has only its start block is a special case, because no master has executed that block. Once a
 * master has announced the next block, there are no trusted rules until that block arrives.
 *
 * @throws Fault chain/unknown-fork
 */
export function requireRules(context: View, number: number): void {
  if (!lacksRules(context, number)) return

  const nearestStored = Math.min(Math.max(number, context.storeView.chainFrom), context.head.head.number)
  throw new Fault('chain/unknown-fork', noRulesMessage(nearestStored))
}

/** Like `rulesOfBlock`, but returns undefined if there are none. */
export function rulesIfTrusted(context: View, { number, timestamp }: Header): Rules | undefined {
  if (lacksRules(context, number)) return undefined
  return unlessFault(() => context.config.rulesAt(number, timestamp))
}

export function noRulesMessage(number: number): string {
  return `there are no trusted rules for block ${number}, so only a node that has this method can serve it, through a gateway`
}

function lacksRules({ storeView, head, usesNearestRules, announcedNumber }: View, number: number): boolean {
  // `nearest` is `number`, clamped between the oldest fully stored block (`chainFrom`) and the head at which
  // the call is served. It is above the store's head only if the store has nothing but its start block, and
  // is then that block's child. If the child has been announced, the rules are unknown until it arrives.
  const nearest = Math.max(Math.min(number, head.head.number), storeView.chainFrom)
  const isAnnouncedOnly = nearest > storeView.heads.head.number && nearest <= announcedNumber
  if (isAnnouncedOnly) return true

  // Use the flag that is stored for the nearest block. A store with only its start block has that block's
  // flag from its join point.
  return !usesNearestRules && storeView.isWithoutRules(Math.min(nearest, storeView.heads.head.number))
}
