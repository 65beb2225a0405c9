/**
 * Checker for P1 (exact): a replica's state and responses at a block must match that block's transactions.
 * Balances, nonces and storage slots are compared with the reference model, and blocks, transactions, receipts
 * and logs with the block builder's. The check runs on every commit and response, and at the end of the run for every retained
 * block.
 */
import { toHex } from '#base/lib/bytes.ts'
import { isSameJson } from '#ethereum/chain/block/client-json.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { resolveSelector, expectedValue } from '#sim/expected/state-query.ts'
import type { ResponseItem, Query } from '#sim/user/exchange.ts'
import { openStore } from '#store/open-store.ts'
import { copyLog } from '#store/log-index/log-rows.ts'
import type { StoreView } from '#store/store-view.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import type { Checker, CheckerDeps } from './checker.ts'
import { startBlockOfStore } from './fetched-state.ts'
import { stateDifference } from '#sim/expected/state-difference.ts'

type FindBlock = CheckerDeps['consensus']['block']

export function createExactChecker({ world, consensus, cluster }: CheckerDeps): Checker {
  const fail = (what: string): void => world.violate('P1', what)
  const seen = new Map<string, string>()
  return {
    onCommit(replica, storeView) {
      if (seen.get(replica) === storeView.heads.head.hash) return
      seen.set(replica, storeView.heads.head.hash)
      const head = consensus.block(storeView.heads.head.hash)
      if (head === undefined) return fail(`${replica} is at a block that was never built`)
      const difference = differenceAt(storeView, head, consensus.block)
      if (difference !== undefined) fail(`${replica} at block ${head.number}: ${difference}`)
    },
    onResponse({ exchange, items, block }) {
      for (const [i, query] of exchange.queries.entries()) {
        const difference = resultDifference(query, items[i] as ResponseItem, block, consensus.block)
        if (difference !== undefined)
          fail(`${exchange.user} received an incorrect result at block ${block.number}: ${difference}`)
      }
    },
    onEnd() {
      for (const { process, disk } of cluster.replicas) {
        const storeView = openStore(disk.kv, { compress: noCompression }).view()
        const difference =
          chainDifference(storeView, consensus.canonical().head, consensus.block) ??
          historyDifference(storeView, cluster.horizonBlocks)
        storeView.release()
        if (difference !== undefined) fail(`${process.name}: ${difference}`)
      }
    },
  }
}

function differenceAt(
  storeView: StoreView,
  { number, model }: BuiltBlock,
  find: FindBlock,
): string | undefined {
  if (storeView.isInGap(number)) return undefined // responses at such a block are checked all the same
  const first = storeView.hasPartialState ? startBlockOfStore(storeView, find)?.model : undefined
  return stateDifference(storeView.stateAt(number), model, first)
}

/**
 * Compares every block that the replica retains with the canonical chain, and describes the first difference.
 */
function chainDifference(storeView: StoreView, head: BuiltBlock, find: FindBlock): string | undefined {
  const from = Math.max(1, storeView.chainFrom)
  for (let at: BuiltBlock | undefined = head; at !== undefined && at.number >= from; at = at.parent) {
    if (storeView.hashAt(at.number) !== at.hash) return `block ${at.number} has the wrong hash`
    const receipts = storeView.receipts(at.number) ?? []
    if (receipts.length !== at.receipts.length) return `block ${at.number} has ${receipts.length} receipts`
    for (const [i, receipt] of at.receipts.entries()) {
      const actual = receipts[i]
      if (
        actual?.cumulativeGasUsed !== receipt.cumulativeGasUsed ||
        actual.logs.length !== receipt.logs.length
      )
        return `receipt ${i} of block ${at.number} differs`
    }
    const logs: string[] = []
    storeView.logs(at.number, (log) => logs.push(logText(copyLog(log))) > 0)
    const expected = at.receipts.flatMap((receipt) => receipt.logs.map(logText))
    if (logs.join() !== expected.join()) return `the logs of block ${at.number} differ`
    if (at.number < storeView.historyFrom) continue
    const difference = differenceAt(storeView, at, find)
    if (difference !== undefined) return `at block ${at.number}: ${difference}`
  }
  return undefined
}

/**
 * Checks that the state history covers both the configured window and the finalized block, as undo and
 * historical reads require.
 */
function historyDifference(
  { heads, headersFrom, historyFrom }: StoreView,
  horizonBlocks: number,
): string | undefined {
  const expected = Math.max(headersFrom, Math.min(heads.head.number - horizonBlocks, heads.finalized.number))
  if (historyFrom <= expected) return undefined
  return `state history starts at block ${historyFrom}, expected ${expected} or lower at head ${heads.head.number}`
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
function resultDifference(
  query: Query,
  item: ResponseItem,
  bound: BuiltBlock,
  find: FindBlock,
): string | undefined {
  if ('error' in item || item.result === null) return undefined
  switch (query.kind) {
    case 'balance':
    case 'nonce':
    case 'slot': {
      // The state at a block hash never changes, even if the block is not on the served chain.
      const { selector } = query
      const at = typeof selector === 'object' ? find(selector.hash) : resolveSelector(selector, bound)
      if (at === undefined) return undefined
      const expected = expectedValue(query, at.model)
      return BigInt(String(item.result)) === expected
        ? undefined
        : `${query.kind} at ${JSON.stringify(query.selector)} is ${String(item.result)}, expected ${expected}`
    }
    case 'code':
      return item.result === toHex(bound.model.code ?? new Uint8Array(0))
        ? undefined
        : `the code is ${String(item.result)}`
    case 'latest':
    case 'byHash':
    case 'byNumber': {
      const block = find((item.result as { hash: string }).hash)
      return block && jsonDifference(item.result, JSON.parse(block.json.hashes))
    }
    case 'receipt':
    case 'transaction': {
      const { blockHash, transactionIndex } = item.result as Record<string, string>
      const expected = find(blockHash ?? '')?.json[`${query.kind}s`][Number(transactionIndex)]
      return expected && jsonDifference(item.result, expected)
    }
    case 'logs':
      return logsDifference(item.result, find(query.hash))
    default:
      return undefined
  }
}

function jsonDifference(result: unknown, expected: unknown): string | undefined {
  return isSameJson(result, expected)
    ? undefined
    : `got ${JSON.stringify(result)}, expected ${JSON.stringify(expected)}`
}

function logsDifference(result: unknown, block: BuiltBlock | undefined): string | undefined {
  if (block === undefined || !Array.isArray(result)) return undefined
  const logs = (result as { topics: string[]; data: string }[]).map(({ topics, data }) =>
    [...topics, data].join(':'),
  )
  const expected = block.receipts.flatMap((receipt) => receipt.logs.map(logText))
  return logs.join() === expected.join() ? undefined : `the logs of block ${block.number} differ`
}
