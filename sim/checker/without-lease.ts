/**
 * Checker for responses that name no head, as those of a gateway without a read lease do. Such a response may contain
 * only results about finalized blocks that the call names by number or hash: none for a tag (P3), and no `null` (P4).
 */
import { toHex } from '#base/lib/bytes.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { resolveSelector } from '#sim/expected/state-query.ts'
import type { Exchange, Query, ResponseItem } from '#sim/user/exchange.ts'
import type { CheckerDeps, ResponseAtBlock } from './checker.ts'

/** Checks which calls have a result. Returns those as a response at the finalized block, to have their values checked. */
export function checkWithoutLease(
  exchange: Exchange,
  items: readonly ResponseItem[],
  { world, consensus }: CheckerDeps,
): ResponseAtBlock {
  const { finalized } = consensus.canonical()
  const answered = exchange.queries.flatMap((query, i) => {
    const item = items[i] as ResponseItem
    return 'result' in item ? [{ query, item }] : []
  })
  for (const { query, item } of answered) {
    const what = `${exchange.user} received a result for ${JSON.stringify(query)} without a head`
    if (item.result === null) world.violate('P4', `${what}, and it is null`)
    if (query.kind !== 'send' && !isFinalized(query, finalized))
      world.violate('P3', `${what}, although only block ${finalized.number} is finalized`)
  }
  return {
    exchange: { ...exchange, queries: answered.map(({ query }) => query) },
    items: answered.map(({ item }) => item),
    block: finalized,
  }
}

function isFinalized(query: Query, finalized: BuiltBlock): boolean {
  if ('selector' in query)
    return query.selector !== 'latest' && resolveSelector(query.selector, finalized) !== undefined
  if ('hash' in query) return resolveSelector(query, finalized) !== undefined
  if ('number' in query) return query.number <= finalized.number
  if (!('transaction' in query)) return false
  for (let at: BuiltBlock | undefined = finalized; at !== undefined; at = at.parent)
    if (at.block.transactions.some(({ hash }) => toHex(hash) === query.transaction)) return true
  return false
}
