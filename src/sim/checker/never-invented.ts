/**
 * P4, never invented: an object that exists at the bound block is never reported as absent, and a block that
 * was shown stays known until a reorganisation removes it. A request for unknown data fails with a retryable
 * code or with geth's own error, never with an invented value.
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
            `${exchange.user} asked at block ${block.number} ${block.hash} for ${JSON.stringify(question)}: ${why}`,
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
      : `refused with ${item.error.code} ${item.error.message}`
  }
  const wanted = blockWanted(question, bound)
  if (wanted === undefined) return undefined
  const { hash, blockHash = hash } = (item.result ?? {}) as { hash?: string; blockHash?: string | null }
  if (wanted === 'none') {
    // A pending transaction has no block yet.
    const isNothing = item.result === null || (question.kind === 'transaction' && blockHash === null)
    return isNothing ? undefined : `it is in block ${blockHash}, which is not on its chain`
  }
  if (item.result === null) return `null, but it is in block ${wanted.number} of its chain`
  return blockHash === wanted.hash ? undefined : `it is block ${blockHash}, and should be ${wanted.hash}`
}

/** The block that the answer should name. Undefined if another checker covers this question. */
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

/** The block of this chain that contains the transaction. */
function including(transaction: string, bound: BuiltBlock): BuiltBlock | undefined {
  for (let at: BuiltBlock | undefined = bound; at !== undefined; at = at.parent)
    if (at.block.transactions.some(({ hash }) => toHex(hash) === transaction)) return at
  return undefined
}

/**
 * Some requests may be refused by name: blocks off the bound chain, marks that do not exist yet, and state
 * below the horizon when no master's client is reachable.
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
      if (isAttached && question.kind === 'proof') return true // only a client has proofs
      const at = placed(question.place, bound)
      return at === undefined || at.number < bound.number - horizonBlocks || isForgotten(at)
    }
    case 'logs':
      return placed({ hash: question.hash }, bound) === undefined
    case 'mark':
    case 'pending':
      return true
    default:
      return false
  }
}
