/**
 * Loads the block and the state that a trace starts from, with geth's errors if they are missing
 * (eth/tracers/api.go).
 */
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import { AccessListState } from '#ethereum/chain/delta/block-access-list.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerDifference } from '#ethereum/chain/header/header-rules.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { decodeKnownTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { prefetchBlock } from '#ethereum/evm/block/prefetch-block.ts'
import type { CallOutcome } from '#ethereum/evm/call/call.ts'
import { type Replay, type ReplayedBlock, stateBeforeTransaction } from '#ethereum/evm/trace/block-session.ts'
import { assert, assertStored } from '#base/lib/assert.ts'
import type { Pace } from '#base/lib/pace.ts'
import type { BlockSelector } from '#ethereum/rpc/decode/params.ts'
import { tracedBlock } from '#ethereum/rpc/decode/traced-block.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import { stateOfBlock, stateOfCalls } from '#replica/rpc/trace-state/traced-state.ts'
import {
  type RpcContext,
  findNumber,
  missingState,
  prunedHistory,
  stateAt,
  viewAt,
  type BlockState,
  requireTrustedState,
} from '#replica/rpc/view/rpc-context.ts'
import { requireRules, rulesOfBlock } from '#replica/rpc/view/block-rules.ts'
import { FIRST_RECEIPT, skipReceipts } from '#store/codec/receipt.ts'
import { type Group, GROUP_TRANSACTIONS } from '#store/rows/body-rows.ts'
import { createDeadline } from './deadline.ts'
import { firstUncached, resumeReplay } from './resume-replay.ts'
import type { TracedResult } from './tracer.ts'
import type { RawCall } from '#replica/rpc/trace-state/prestate-call.ts'

/**
 * Resolves a selector to a block number, failing with geth's error if there is no such block.
 *
 * @throws RpcFailure, ForwardRequired, BlockNotYetServed, NonCanonicalBlock
 */
export function numberOf(context: RpcContext, where: BlockSelector): number {
  // As in geth, `requireCanonical` is ignored for a hash.
  const named = where.kind === 'hash' ? { ...where, requireCanonical: false } : where
  const number = findNumber(context, named)
  if (number !== undefined) return number

  if (where.kind === 'hash') throw failed('server', `block ${where.hash} not found`)
  const requested = where.kind === 'tag' ? 0 : (where.exact ?? where.number)
  throw failed('server', `block #${requested} not found`)
}

/** Returns the state after a block, for tracing the given calls. */
export function stateAfter(context: RpcContext, number: number, calls: readonly RawCall[]): BlockState {
  const state = stateAt(context, { kind: 'number', number })
  return { ...state, view: stateOfCalls(context, number, calls) ?? state.view }
}

/**
 * Loads what a replay needs: the block, its fork rules and the state to start from.
 *
 * @param options.index the only transaction of interest. The replay starts at it if the block's access list
 * is stored, and otherwise after the transactions whose changes are cached (resume-replay.ts). Its block has
 * only the transactions from there to this one.
 */
export function replayOf(
  context: RpcContext,
  number: number,
  {
    index,
    pace = createDeadline(context).pace,
  }: { readonly index?: number | undefined; readonly pace?: Pace } = {},
): Replay {
  if (number === 0) throw failed('server', 'genesis is not traceable')
  const parent = { kind: 'number', number: number - 1 } as const
  const { storeView } = context
  requireRules(context, number) // first, because a block with unknown rules may fail to decode

  // Read the parent's state directly if the parent is the start block of a store that began without the
  // state. The store can read the state after that block, but `viewAt` would refuse it because its body is
  // not stored.
  const isFirst =
    storeView.hasPartialState &&
    parent.number === storeView.headersFrom &&
    parent.number >= storeView.historyFrom
  if (isFirst) requireTrustedState(storeView)
  const view = isFirst ? storeView.stateAt(parent.number) : viewAt(context, parent)

  const header = storeView.header(number)
  const count = storeView.blockSummary(number)?.transactionCount
  if (header === undefined || count === undefined) throw prunedHistory(context)

  const rules = rulesOfBlock(context, number, header.timestamp)
  const wanted = Math.min(index ?? 0, count)
  const list = index === undefined ? undefined : accessListOf(context, header)
  const from = list === undefined ? firstUncached(context.cache, header.hash, wanted) : wanted

  // Load the whole block if its witness has just been fetched from a node, to supply state that the replica
  // lacks. The witness is requested only once, so the whole block must run on it, to store all the state that
  // it proves.
  const isWhole = index === undefined || context.supplied?.kind === 'witness'
  const range = isWhole ? { from: 0, to: count } : { from, to: Math.min(wanted + 1, count) }
  const replay = { block: readTransactions(context, header, range), view, pace, rules }
  prefetchReplay(context, replay, range.from)

  const parentState = stateOfBlock(context, replay)
  if (list === undefined) return resumeReplay(context, { ...replay, view: parentState }, wanted)
  return {
    ...replay,
    view: new AccessListState(parentState, list, wanted),
    startIndex: wanted,
    logsBefore: countLogsBefore(context, number, wanted),
  }
}

/** Returns a block's access list (EIP-7928), or undefined if the store has none. */
function accessListOf({ cache, storeView }: RpcContext, header: Header): Uint8Array | undefined {
  if (header.blockAccessListHash === undefined) return undefined
  return cache.get(`access list ${header.hash}`, () => storeView.accessList(header.number))
}

function countLogsBefore({ storeView }: RpcContext, number: number, index: number): number {
  const receipts = storeView.receiptList(number)
  assertStored(receipts !== undefined, 'a stored block has its receipts')
  return skipReceipts(receipts, FIRST_RECEIPT, index).firstLogIndex
}

/** Decodes the transactions `[from, to)` of a stored block. They keep their indexes, so the arrays start with holes. */
function readTransactions(
  { storeView }: RpcContext,
  header: Header,
  { from, to }: { readonly from: number; readonly to: number },
): ReplayedBlock {
  const transactions = new Array<Transaction>(from)
  const senders = new Array<Address>(from)
  const hashes = storeView.logContext(header.number)

  let group: Group | undefined
  for (let i = from; i < to; i++) {
    const at = i % GROUP_TRANSACTIONS
    if (i === from || at === 0)
      group = storeView.transactionGroup(header.number, (i - at) / GROUP_TRANSACTIONS)

    const raw = group?.transactions[at]
    const sender = group?.senders[at]
    const hash = hashes?.transactionHash(i)
    assert(raw !== undefined && sender !== undefined && hash !== undefined, 'a stored block is complete')
    transactions.push(decodeKnownTransaction(raw, hash))
    senders.push(sender)
  }
  return { header, transactions, senders }
}

/**
 * Prefetches the uncached state of the transactions from `first` on concurrently, because a replay would read
 * it from disk one key at a time.
 */
function prefetchReplay({ storeView }: RpcContext, { block, rules, pace }: Replay, first: number): void {
  const { pageCache } = storeView
  // Skip the prefetch while the call runs as a trial that has found all its database pages in memory so far,
  // because that trial will show whether any state must be read from disk.
  if (pageCache.trials?.totalMisses === 0) return

  const { header } = block
  const transactions = block.transactions.slice(first)
  const senders = block.senders.slice(first)
  // Use the store's state directly, which never fetches a key that it lacks, because the prefetch runs on
  // guessed values and may read keys that the block does not.
  const view = storeView.stateAt(header.number - 1)
  prefetchBlock({ header, transactions, senders }, rules, { view, pageCache, pace })
}

/**
 * Like `replayOf`, for an RLP block from the caller. Its header must be valid for its parent, because it sets
 * the fees and the gas limit.
 */
export function replayOfRlp(context: RpcContext, rlp: Uint8Array): Omit<Replay, 'pace'> {
  const { header, transactions } = tracedBlock(rlp)
  const number = numberOf(context, { kind: 'hash', hash: header.parentHash, requireCanonical: false })
  const { view, header: parent } = stateAfter(context, number, [])

  const rules = rulesOfBlock(context, header.number, header.timestamp)
  const wrong = headerDifference(header, parent, rules)
  if (wrong !== undefined)
    throw failed(
      'server',
      `invalid header: ${wrong.field} is ${wrong.expected}, and must be ${wrong.computed}`,
    )

  const senders = transactions.map((transaction) => {
    context.pace()
    const sender = recoverSender(transaction, rules.fork)
    if (sender === undefined) throw failed('server', 'tracing failed: invalid transaction v, r, s values')
    return sender
  })
  return { block: { header, transactions, senders }, view, rules }
}

/** Returns the state before the transaction at `txIndex` in a block, for a call traced at that point. */
export function stateBeforeIndex(
  context: RpcContext,
  number: number,
  txIndex: bigint,
): BlockState & { readonly logsBefore: number } {
  if (number === 0) throw failed('server', 'no transaction in genesis')

  const index = BigInt.asIntN(64, txIndex)
  const count = context.storeView.blockSummary(number)?.transactionCount ?? 0
  const isInRange = index === 0n || (index > 0n && index < count)

  const replay = replayOf(context, number, { index: isInRange ? Number(index) : 0 })
  const { header } = replay.block
  if (!isInRange) throw failed('server', `transaction index ${index} out of range for block ${header.hash}`)

  const before = stateBeforeTransaction(replay, Number(index))
  if ('reason' in before) throw missingState(context)
  return {
    view: before.view,
    header,
    rules: replay.rules,
    logsBefore: (replay.logsBefore ?? 0) + before.logs,
  }
}

/** Converts a call's outcome into the result that tracers receive, and throws if the call could not run. */
export function executionResultOf(outcome: CallOutcome, context: RpcContext): TracedResult {
  switch (outcome.kind) {
    case 'returned':
    case 'reverted':
      return {
        gasUsed: outcome.gasUsed,
        settlement: outcome.settlement,
        isFailed: outcome.kind === 'reverted',
        output: outcome.output,
      }
    case 'halted':
      return {
        gasUsed: outcome.gasUsed,
        settlement: outcome.settlement,
        isFailed: true,
        output: new Uint8Array(0),
      }
    case 'rejected':
      throw failed(
        'server',
        outcome.suppliedGas === undefined ? outcome.reason : `tracing failed: ${outcome.reason}`,
      )
    case 'missing':
      throw missingState(context)
  }
}
