/**
 * Gives handlers the rules of a block. The master decides for each block whether its rules are trusted, and the store
 * keeps that decision. Without them a handler must not run code or apply a fee rule, so these functions throw
 * `chain/unknown-fork`, as the config does after an unknown fork, and the call is forwarded.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { ChainConfig, Rules } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { Fault, unlessFault } from '#base/lib/fault.ts'
import type { StoreView } from '#store/store-view.ts'

/** The part of an `RpcContext` that decides about rules. */
interface View {
  readonly storeView: StoreView
  readonly head: HeadContext
  readonly announcedNumber: number
  readonly config: ChainConfig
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
 * Checks that the master had trusted rules for a block. One that is not stored counts like the nearest stored one.
 * No master has executed the start block of a feed, a rebase or a snapshot, so it has no rules while its child is on the way.
 *
 * @throws Fault chain/unknown-fork
 */
export function requireRules(context: View, number: number): void {
  if (lacksRules(context, number))
    throw new Fault(
      'chain/unknown-fork',
      noRulesMessage(Math.min(Math.max(number, context.storeView.chainFrom), context.head.head.number)),
    )
}

/** Like `rulesOfBlock`, but returns undefined if there are none. */
export function rulesIfTrusted(context: View, { number, timestamp }: Header): Rules | undefined {
  return lacksRules(context, number)
    ? undefined
    : unlessFault(() => context.config.rulesAt(number, timestamp))
}

export function noRulesMessage(number: number): string {
  return `there are no trusted rules for block ${number}, so only a node that has this method can serve it, through a gateway`
}

function lacksRules({ storeView, head, usesNearestRules, announcedNumber }: View, number: number): boolean {
  const stored = Math.max(Math.min(number, head.head.number), storeView.chainFrom)
  const isOnItsWay = stored > storeView.heads.head.number && stored <= announcedNumber
  // Until a store has a block, it has only what its join point says about the start block.
  return (
    isOnItsWay ||
    (!usesNearestRules && storeView.isWithoutRules(Math.min(stored, storeView.heads.head.number)))
  )
}
