/**
 * Checker for P4 (never invented): an object that exists at the response's block is never reported as absent,
 * and a block that was served stays known until a reorg removes it. A request for unavailable data must fail
 * with a retryable code or with geth's own error, and never return a made-up value.
 */
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { type Reach, reachOf } from '#sim/expected/reach.ts'
import { RETRIED, type Item, type Question } from '#sim/user/exchange.ts'
import { toHex } from '#lib/bytes.ts'
import type { Checker, CheckerParts } from './checker.ts'
import { placed } from '#sim/expected/state-answer.ts'

export function createNeverInventedChecker(parts: CheckerParts): Checker {
  const { world, cluster } = parts
  const { horizonBlocks, isAttached } = cluster
  const kept = { ...reachOf(parts), horizonBlocks, isAttached }
  return {
    answered({ exchange, items, block }) {
      for (const [i, question] of exchange.questions.entries()) {
        const why = invented(question, items[i] as Item, block, kept)
        if (why !== undefined)
          world.violate(
            'P4',
            `${exchange.user} requested ${JSON.stringify(question)} at block ${block.number} ${block.hash}: ${why}`,
          )
      }
    },
  }
}

interface Kept extends Reach {
  readonly horizonBlocks: number
  readonly isAttached: boolean
}

function invented(question: Question, item: Item, bound: BuiltBlock, kept: Kept): string | undefined {
  if ('error' in item) {
    if (RETRIED.includes(item.error.code)) return undefined
    return mayBeRefused(question, bound, kept)
      ? undefined
      : `rejected with ${item.error.code} ${item.error.message}`
  }
  const wanted = blockWanted(question, bound)
  if (wanted === undefined) return undefined
  const { hash, blockHash = hash } = (item.result ?? {}) as { hash?: string; blockHash?: string | null }
  if (wanted === 'none') {
    // A pending transaction has no block yet.
    const isNothing = item.result === null || (question.kind === 'transaction' && blockHash === null)
    return isNothing ? undefined : `reported in block ${blockHash}, which is not on the served chain`
  }
  if (item.result === null)
    return `result is null, but the object is in block ${wanted.number} of the served chain`
  return blockHash === wanted.hash ? undefined : `reported block ${blockHash}, expected ${wanted.hash}`
}

/** Returns the block that the result should refer to, or undefined if another checker covers this query. */
function blockWanted(question: Question, bound: BuiltBlock): BuiltBlock | 'none' | undefined {
  switch (question.kind) {
    case 'byHash':
      return placed({ hash: question.hash }, bound)
    case 'byNumber':
      return placed(question.number, bound)
    case 'receipt':
    case 'transaction':
      return including(question.transaction, bound) ?? 'none'
    default:
      return undefined
  }
}

/** Returns the block on the chain of `bound` that contains the transaction, if any. */
function including(transaction: string, bound: BuiltBlock): BuiltBlock | undefined {
  for (let at: BuiltBlock | undefined = bound; at !== undefined; at = at.parent)
    if (at.block.transactions.some(({ hash }) => toHex(hash) === transaction)) return at
  return undefined
}

/**
 * Reports whether a non-retryable error is acceptable for the query: for blocks off the served chain, for
 * safe or finalized blocks that do not exist yet, and for state older than the history window when no
 * master's execution client is reachable.
 */
function mayBeRefused(
  question: Question,
  bound: BuiltBlock,
  { horizonBlocks, isAttached, isForgotten }: Kept,
): boolean {
  switch (question.kind) {
    case 'balance':
    case 'nonce':
    case 'slot':
    case 'code':
    case 'proof': {
      if (isAttached && question.kind === 'proof') return true // only an execution client can serve proofs
      const at = placed(question.place, bound)
      return at === undefined || at.number < bound.number - horizonBlocks || isForgotten(at)
    }
    case 'logs':
      return placed({ hash: question.hash }, bound) === undefined
    case 'blockTag':
    case 'pending':
      return true
    default:
      return false
  }
}
