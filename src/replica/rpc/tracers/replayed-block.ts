/**
 * Loads the block and the state that a trace starts from, with geth's errors if they are missing
 * (eth/tracers/api.go).
 */
import { headerDifference } from '#chain/header/header-rules.ts'
import { recoverSender } from '#chain/transaction/sender.ts'
import { decodeKnownTransaction } from '#chain/transaction/transaction-rlp.ts'
import type { Transaction } from '#chain/transaction/transaction.ts'
import { prefetchBlock } from '#evm/block/prefetch-block.ts'
import type { CallOutcome } from '#evm/call/call.ts'
import { type Replay, type ReplayedBlock, stateBeforeTransaction } from '#evm/trace/block-session.ts'
import type { BlockSelector } from '#rpc/decode/params.ts'
import { tracedBlock } from '#rpc/decode/traced-block.ts'
import { failed } from '#rpc/errors.ts'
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
import { createDeadline } from './deadline.ts'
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
  const name =
    where.kind === 'hash' ? where.hash : `#${where.kind === 'tag' ? 0 : (where.exact ?? where.number)}`
  throw failed('server', `block ${name} not found`)
}

/** Returns the state after a block, for tracing the given calls. */
export function stateAfter(context: RpcContext, number: number, calls: readonly RawCall[]): BlockState {
  const state = stateAt(context, { kind: 'number', number })
  return { ...state, view: stateOfCalls(context, number, calls) ?? state.view }
}

/**
 * Loads what a replay needs: the block, its fork rules and its parent's state.
 *
 * @param last the index of the last transaction that will run. The block may lack later ones.
 */
export function replayOf(
  context: RpcContext,
  number: number,
  last = Number.POSITIVE_INFINITY,
): Omit<Replay, 'pace'> {
  if (number === 0) throw failed('server', 'genesis is not traceable')
  const parent = { kind: 'number', number: number - 1 } as const
  const { snapshot } = context
  requireRules(context, number) // before the block is decoded
  // A partial-state store has the state of its start block, but not its body.
  const isFirst =
    snapshot.hasPartialState &&
    parent.number === snapshot.headersFrom &&
    parent.number >= snapshot.historyFrom
  if (isFirst) requireTrustedState(snapshot)
  const view = isFirst ? snapshot.stateAt(parent.number) : viewAt(context, parent)
  // A witness is requested once for a block, so all of the state that it proves is kept.
  const block = cachedBlock(
    context,
    number,
    context.supplied?.kind === 'witness' ? Number.POSITIVE_INFINITY : last,
  )
  if (block === undefined) throw prunedHistory(context)
  const replay = { block, view, rules: rulesOfBlock(context, number, block.header.timestamp) }
  prefetchReplay(context, replay, last)
  return { ...replay, view: stateOfBlock(context, replay) }
}

/** Loads the cold state of the transactions up to `last` side by side, where a replay would meet it in turn. */
function prefetchReplay(
  context: RpcContext,
  { block, rules }: Pick<Replay, 'block' | 'rules'>,
  last: number,
): void {
  const { snapshot } = context
  const { pageCache } = snapshot
  // A first trial shows by itself whether the state is cold.
  if (pageCache.trials?.totalMisses === 0) return
  // Unlike the replay's view, this one never fetches a missing key, which a guess may have made up.
  const view = snapshot.stateAt(block.header.number - 1)
  const transactions = block.transactions.slice(0, last + 1)
  prefetchBlock({ ...block, transactions }, rules, { view, pageCache, pace: createDeadline(context).pace })
}

/**
 * Returns a block from the cache, with its transactions decoded at least up to `last`. Callers often trace a
 * block's transactions one by one, and decoding the block takes longer than running one of them.
 */
function cachedBlock(
  { snapshot, cache }: RpcContext,
  number: number,
  last: number,
): ReplayedBlock | undefined {
  const cached = cache.get(`replayed ${snapshot.hashAt(number)}`, () => {
    const block = snapshot.rawBlock(number)
    return block && { block, transactions: [] as Transaction[], heldBytes: DECODED_FACTOR * block.size }
  })
  if (cached === undefined) return undefined
  const { block, transactions } = cached
  for (let i = transactions.length; i <= last && i < block.transactions.length; i++)
    transactions.push(
      decodeKnownTransaction(block.transactions[i] as Uint8Array, block.hashes[i] as Uint8Array),
    )
  return { header: block.header, senders: block.senders, transactions }
}
/** Size of a decoded block in memory, as a multiple of its RLP size. */
const DECODED_FACTOR = 8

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
  const replay = { ...replayOf(context, number), pace: createDeadline(context).pace }
  const { header, transactions } = replay.block
  const index = BigInt.asIntN(64, txIndex)
  if (index < 0n || (index > 0n && index >= transactions.length))
    throw failed('server', `transaction index ${index} out of range for block ${header.hash}`)
  const before = stateBeforeTransaction(replay, Number(index))
  if ('reason' in before) throw missingState(context)
  return { view: before.view, header, rules: replay.rules, logsBefore: before.logs }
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
