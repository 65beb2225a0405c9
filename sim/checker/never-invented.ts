/**
 * Checker for P4 (never invented): an object that exists at the response's block is never reported as absent,
 * and a block that was served stays known until a reorg removes it. A request for unavailable data must fail
 * with a retryable code or with geth's own error, and never return a made-up value.
 */
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { type StateAvailability, stateAvailabilityOf } from '#sim/expected/state-availability.ts'
import { RETRYABLE_CODES, type ResponseItem, type Query } from '#sim/user/exchange.ts'
import { paymentOf } from '#gateway/transactions/raw-transaction.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { Checker, CheckerDeps } from './checker.ts'
import { resolveSelector } from '#sim/expected/state-query.ts'

export function createNeverInventedChecker(deps: CheckerDeps): Checker {
  const { world, cluster } = deps
  const { horizonBlocks, isAttached } = cluster
  const retention = { ...stateAvailabilityOf(deps), horizonBlocks, isAttached }
  return {
    onResponse({ exchange, items, block }) {
      for (const [i, query] of exchange.queries.entries()) {
        const reason = findViolation(query, items[i] as ResponseItem, block, retention)
        if (reason !== undefined)
          world.violate(
            'P4',
            `${exchange.user} requested ${JSON.stringify(query)} at block ${block.number} ${block.hash}: ${reason}`,
          )
      }
    },
  }
}

interface Retention extends StateAvailability {
  readonly horizonBlocks: number
  readonly isAttached: boolean
}

function findViolation(
  query: Query,
  item: ResponseItem,
  bound: BuiltBlock,
  retention: Retention,
): string | undefined {
  if ('error' in item) {
    if (RETRYABLE_CODES.includes(item.error.code)) return undefined
    if (query.kind === 'send' && item.error.message.startsWith('nonce too low'))
      return isNonceUsed(query.raw, bound) ? undefined : 'its nonce is not used'
    return mayBeRejected(query, bound, retention)
      ? undefined
      : `rejected with ${item.error.code} ${item.error.message}`
  }
  const expected = expectedBlock(query, bound)
  if (expected === undefined) return undefined
  const { hash, blockHash = hash } = (item.result ?? {}) as { hash?: string; blockHash?: string | null }
  if (expected === 'none') {
    // A pending transaction has no block yet.
    const isNothing = item.result === null || (query.kind === 'transaction' && blockHash === null)
    return isNothing ? undefined : `reported in block ${blockHash}, which is not on the served chain`
  }
  if (item.result === null)
    return `result is null, but the object is in block ${expected.number} of the served chain`
  return blockHash === expected.hash ? undefined : `reported block ${blockHash}, expected ${expected.hash}`
}

/** Returns the block that the result should refer to, or undefined if another checker covers this query. */
function expectedBlock(query: Query, bound: BuiltBlock): BuiltBlock | 'none' | undefined {
  switch (query.kind) {
    case 'byHash':
      return resolveSelector({ hash: query.hash }, bound)
    case 'byNumber':
      return resolveSelector(query.number, bound)
    case 'receipt':
    case 'transaction':
      return blockContaining(query.transaction, bound) ?? 'none'
    default:
      return undefined
  }
}

/** Returns the block on the chain of `bound` that contains the transaction, if any. */
function blockContaining(transaction: string, bound: BuiltBlock): BuiltBlock | undefined {
  for (let at: BuiltBlock | undefined = bound; at !== undefined; at = at.parent)
    if (at.block.transactions.some(({ hash }) => toHex(hash) === transaction)) return at
  return undefined
}

/**
 * Reports whether a non-retryable error is acceptable for the query: for blocks off the served chain, for
 * safe or finalized blocks that do not exist yet, and for state older than the history window when no
 * master's node is reachable.
 */
function mayBeRejected(
  query: Query,
  bound: BuiltBlock,
  { horizonBlocks, isAttached, isPruned }: Retention,
): boolean {
  switch (query.kind) {
    case 'balance':
    case 'nonce':
    case 'slot':
    case 'code':
    case 'call':
    case 'proof': {
      if (isAttached && query.kind === 'proof') return true // only a node can serve proofs
      const at = resolveSelector(query.selector, bound)
      return at === undefined || at.number < bound.number - horizonBlocks || isPruned(at)
    }
    case 'logs':
      return resolveSelector({ hash: query.hash }, bound) === undefined
    case 'blockTag':
    case 'pending':
      return true
    default:
      return false
  }
}

/** A gateway itself rejects a transaction whose nonce the served head has used, as geth would. */
function isNonceUsed(raw: string, { model }: BuiltBlock): boolean {
  const payment = paymentOf([raw])
  return payment !== undefined && payment.nonce < (model.nonces.get(payment.from) ?? 0)
}
