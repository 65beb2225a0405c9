/**
 * Gives handlers the rules of a block. The master decides for each block whether its rules are trusted, and the store
 * keeps that decision. Without them a handler must not run code or apply a fee rule, so these functions throw
 * `chain/unknown-fork`, as the config does after an unknown fork, and the call is forwarded.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import type { ChainConfig, Rules } from '#chain/fork/rules.ts'
import { Fault } from '#lib/fault.ts'
import type { Snapshot } from '#store/snapshot.ts'

/** The part of an `RpcContext` that decides about rules. */
interface View {
  readonly snapshot: Snapshot
  readonly head: HeadContext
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
 *
 * @throws Fault chain/unknown-fork
 */
export function requireRules({ snapshot, head, usesNearestRules }: View, number: number): void {
  const stored = Math.min(Math.max(number, snapshot.chainFrom), head.head.number)
  if (usesNearestRules || !snapshot.isWithoutRules(stored)) return
  throw new Fault(
    'chain/unknown-fork',
    `there are no trusted rules for block ${stored}, so this call needs a gateway, and an execution client that serves it`,
  )
}
