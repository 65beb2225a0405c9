/**
 * Checker for P1 (exact): a replica's state and responses at a block must match that block's transactions.
 * Balances, nonces and storage slots are compared with the reference model, and receipts and logs with the
 * block builder's. The check runs on every commit and response, and at the end of the run for every retained
 * block.
 */
import { toHex } from '#lib/bytes.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { NOTEBOOK_CODE } from '#sim/client/genesis.ts'
import { placed, valueOf } from '#sim/expected/state-answer.ts'
import type { Item, Question } from '#sim/user/exchange.ts'
import { openStore } from '#store/open-store.ts'
import { copyLog } from '#store/log-index/log-rows.ts'
import type { Snapshot } from '#store/snapshot.ts'
import { stored } from '#sim/storage/stored.ts'
import type { Checker, CheckerParts } from './checker.ts'
import { firstBlock } from './cold-state.ts'
import { stateDifference } from '#sim/expected/state-difference.ts'

type Find = CheckerParts['consensus']['block']

export function createExactChecker({ world, consensus, cluster }: CheckerParts): Checker {
  const wrong = (what: string): void => world.violate('P1', what)
  const seen = new Map<string, string>()
  return {
    committed(replica, snapshot) {
      if (seen.get(replica) === snapshot.heads.head.hash) return
      seen.set(replica, snapshot.heads.head.hash)
      const head = consensus.block(snapshot.heads.head.hash)
      if (head === undefined) return wrong(`${replica} is at a block that was never built`)
      const difference = differenceAt(snapshot, head, consensus.block)
      if (difference !== undefined) wrong(`${replica} at block ${head.number}: ${difference}`)
    },
    answered({ exchange, items, block }) {
      for (const [i, question] of exchange.questions.entries()) {
        const difference = answerDifference(question, items[i] as Item, block, consensus.block)
        if (difference !== undefined)
          wrong(`${exchange.user} received an incorrect result at block ${block.number}: ${difference}`)
      }
    },
    ended() {
      for (const { process, disk } of cluster.replicas) {
        const snapshot = openStore(disk.kv, { compress: stored }).snapshot()
        const difference =
          chainDifference(snapshot, consensus.canonical().head, consensus.block) ??
          historyDifference(snapshot, cluster.horizonBlocks)
        snapshot.release()
        if (difference !== undefined) wrong(`${process.name}: ${difference}`)
      }
    },
  }
}

function differenceAt(snapshot: Snapshot, { number, model }: BuiltBlock, find: Find): string | undefined {
  const first = snapshot.hasHoles ? firstBlock(snapshot, find)?.model : undefined
  return stateDifference(snapshot.stateAt(number), model, first)
}

/**
 * Compares every block that the replica retains with the canonical chain, and describes the first difference.
 */
function chainDifference(snapshot: Snapshot, head: BuiltBlock, find: Find): string | undefined {
  const from = Math.max(1, snapshot.chainFrom)
  for (let at: BuiltBlock | undefined = head; at !== undefined && at.number >= from; at = at.parent) {
    if (snapshot.hashAt(at.number) !== at.hash) return `block ${at.number} has the wrong hash`
    const receipts = snapshot.receipts(at.number) ?? []
    if (receipts.length !== at.receipts.length) return `block ${at.number} has ${receipts.length} receipts`
    for (const [i, receipt] of at.receipts.entries()) {
      const there = receipts[i]
      if (there?.cumulativeGasUsed !== receipt.cumulativeGasUsed || there.logs.length !== receipt.logs.length)
        return `receipt ${i} of block ${at.number} differs`
    }
    const logs: string[] = []
    snapshot.logs(at.number, (log) => logs.push(logText(copyLog(log))) > 0)
    const expected = at.receipts.flatMap((receipt) => receipt.logs.map(logText))
    if (logs.join() !== expected.join()) return `the logs of block ${at.number} differ`
    if (at.number < snapshot.historyFrom) continue
    const difference = differenceAt(snapshot, at, find)
    if (difference !== undefined) return `at block ${at.number}: ${difference}`
  }
  return undefined
}

/**
 * Checks that the state history covers both the configured window and the finalized block, as undo and
 * historical reads require.
 */
function historyDifference(
  { heads, headersFrom, historyFrom }: Snapshot,
  horizonBlocks: number,
): string | undefined {
  const wanted = Math.max(headersFrom, Math.min(heads.head.number - horizonBlocks, heads.finalized.number))
  if (historyFrom <= wanted) return undefined
  return `state history starts at block ${historyFrom}, expected ${wanted} or lower at head ${heads.head.number}`
}

function logText({
  topics,
  data,
}: {
  readonly topics: readonly Uint8Array[]
  readonly data: Uint8Array
}): string {
  return [...topics, data].map((bytes) => toHex(bytes)).join(':')
}

/** Compares a result with the expected value. Errors and null results are left to never-invented.ts. */
function answerDifference(question: Question, item: Item, bound: BuiltBlock, find: Find): string | undefined {
  if ('error' in item || item.result === null) return undefined
  switch (question.kind) {
    case 'balance':
    case 'nonce':
    case 'slot': {
      // The state at a block hash never changes, even if the block is not on the served chain.
      const { place } = question
      const at = typeof place === 'object' ? find(place.hash) : placed(place, bound)
      if (at === undefined) return undefined
      const wanted = valueOf(question, at.model)
      return BigInt(String(item.result)) === wanted
        ? undefined
        : `${question.kind} at ${JSON.stringify(question.place)} is ${String(item.result)}, expected ${wanted}`
    }
    case 'code':
      return item.result === toHex(NOTEBOOK_CODE) ? undefined : `the code is ${String(item.result)}`
    case 'logs':
      return logsDifference(item.result, find(question.hash))
    default:
      return undefined
  }
}

function logsDifference(result: unknown, block: BuiltBlock | undefined): string | undefined {
  if (block === undefined || !Array.isArray(result)) return undefined
  const logs = (result as { topics: string[]; data: string }[]).map(({ topics, data }) =>
    [...topics, data].join(':'),
  )
  const wanted = block.receipts.flatMap((receipt) => receipt.logs.map(logText))
  return logs.join() === wanted.join() ? undefined : `the logs of block ${block.number} differ`
}
