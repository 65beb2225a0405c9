/**
 * Finds the blocks whose stored logs are incomplete. A node may list *uncommitted* transactions, which no root
 * in the header commits to, such as Polygon's state syncs before Madhugiri. They are not in a block's frame, so
 * only a node has their logs.
 */
import { unlessFault } from '#base/lib/fault.ts'
import type { BlockRange } from '#ethereum/rpc/server/size-errors.ts'
import { type ForwardRequired, needsExecutionClient, type RpcContext } from '#replica/rpc/view/rpc-context.ts'

type Context = Pick<RpcContext, 'storeView' | 'config'>

/** The most blocks that one query checks for uncommitted transactions, at one read for each. */
export const CHECKED_BLOCKS_MAX = 128

/**
 * Forwards a log query unless the store is known to have all logs of its range.
 *
 * @throws ForwardRequired
 */
export function requireCommittedLogs(range: BlockRange, context: Context): void {
  const isTooLongToCheck =
    range.to - range.from >= CHECKED_BLOCKS_MAX && mayHaveUncommitted(range.from, context)
  if (isTooLongToCheck || uncommittedBlocks(range, context).length > 0) throw needsNodeLogs()
}

/**
 * Lists the blocks of a range that have uncommitted transactions. A single block is always checked, and a longer
 * range only if the chain's rules allow such transactions at its start.
 */
export function uncommittedBlocks({ from, to }: BlockRange, context: Context): number[] {
  if (from > to || (from < to && !mayHaveUncommitted(from, context))) return []

  const numbers = Array.from({ length: to - from + 1 }, (_, i) => from + i)
  return numbers.filter((number) => context.storeView.annex(number)?.changes?.uncommitted !== undefined)
}

/** Returns true if the chain's rules allow uncommitted transactions at a block. Only a fork by number ends that. */
export function mayHaveUncommitted(number: number, { config }: Pick<Context, 'config'>): boolean {
  if (config.noRules !== undefined) return false
  return unlessFault(() => config.rulesAt(number, 0))?.set.hasUnprovenTransactions === true
}

/** Forwards a call for logs that only a node has. */
export function needsNodeLogs(): ForwardRequired {
  return needsExecutionClient('the logs of transactions that no root commits to')
}
