/**
 * Serves trace_* at `pending` if the node lacks reth's trace_*. It fetches the node's pending block once, and
 * replays it on the served head, so all reads see one version of that block.
 */
import { blockFromJson } from '#ethereum/chain/block/block-json.ts'
import { jsonHash, jsonList, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { unverifiedHeaderFromJson } from '#ethereum/chain/header/header-json.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { type ReplayedBlock, stateBeforeTransaction } from '#ethereum/evm/trace/block-session.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { BlockSelector } from '#ethereum/rpc/decode/params.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import type { ClientCall, Subject } from '#replica/rpc/state-fetch/state-need.ts'
import { ClientCalls } from '#replica/rpc/trace-state/client-calls.ts'
import { PRESTATE_TRACER, PrestateView } from '#replica/rpc/trace-state/prestate-view.ts'
import { prestateCalls, type RawCall } from '#replica/rpc/trace-state/prestate-call.ts'
import { traceTransactions } from '#replica/rpc/tracers/trace-block.ts'
import {
  BlockNotYetServed,
  ForwardRequired,
  missingState,
  notSynced,
  type RpcContext,
  requireTrustedState,
} from '#replica/rpc/view/rpc-context.ts'
import { rulesOfBlock } from '#replica/rpc/view/block-rules.ts'
import { type TraceSource, withSource } from '#replica/rpc/tracers/parity-sources.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'

const zeros = (bytes: number): string => `0x${'00'.repeat(bytes)}`
/** A call that detects whether the node has trace_*: such a node returns null, and any other fails. */
const PROBE: ClientCall = ['trace_transaction', [zeros(32)]]

/**
 * Runs `trace` with a source of blocks and state for the block `where`. For `pending`, that is the node's
 * pending block, but the call is forwarded if the node can trace it in reth's format. For any other block,
 * `withSource` chooses between the store and the node.
 *
 * @param of the name under which the node's responses are kept between the runs of the call
 * @throws BlockNotYetServed if the pending block follows one that is not served yet; and as `withSource` does
 */
export function withSourceAt<T>(
  context: RpcContext,
  where: BlockSelector,
  trace: (source: TraceSource) => T,
  of: Subject = 'request',
): T {
  if (where.kind !== 'tag' || where.tag !== 'pending') return withSource(context, of, trace)

  const client = new ClientCalls(context, of)

  // Forward the call if it may not wait for the node's responses (`supplied` is then unset), or if the node
  // has trace_* itself and the cluster serves reth's format.
  if (context.supplied === undefined) throw forwarded()
  if (context.settings.traceFormat === 'reth' && client.results(PROBE)[0] !== undefined) throw forwarded()

  try {
    return client.speculate(() => trace(pendingSource(context, client)))
  } catch (error) {
    throw faultCode(error)?.startsWith('chain/') ? forwarded() : error
  }
}

function forwarded(): ForwardRequired {
  return new ForwardRequired({
    reason: 'pending',
    error: { code: CODE.server, message: 'pending block is not available' },
  })
}

function pendingSource(context: RpcContext, client: ClientCalls): TraceSource {
  const block = pendingBlock(context, client)
  const { header, transactions } = block
  const rules = rulesOfBlock(context, header.number, header.timestamp)
  return {
    findBlock: () => header.number,
    findTransaction: () => undefined,
    readyTraces: () => undefined,
    replay() {
      const replay = { block, rules, view: parentState(context, client, block, []) }
      const range = { first: 0, last: transactions.length - 1 }
      return {
        header,
        rules,
        ommers: () => [],
        trace: (tracing, output) =>
          client.speculate(() => traceTransactions(context, replay, { ...tracing, ...range }, output)),
      }
    },
    withState(_, calls, trace) {
      const replay = { block, rules, view: parentState(context, client, block, calls), pace: context.pace }
      client.speculate(() => {
        const after = stateBeforeTransaction(replay, 'end')
        if ('reason' in after) throw missingState(context)
        trace({ view: after.view, header, rules })
      })
    },
  }
}

function pendingBlock({ head: { head } }: RpcContext, client: ClientCalls): ReplayedBlock {
  const [found] = client.results(['eth_getBlockByNumber', ['pending', true]])
  const given = jsonObject(found, 'the pending block')

  // Fill in the fields that geth leaves out until the block is proposed.
  const json = {
    ...given,
    miner: given['miner'] ?? zeros(20),
    nonce: given['nonce'] ?? zeros(8),
    parentBeaconBlockRoot: given['parentBeaconBlockRoot'] ?? (given['excessBlobGas'] && zeros(32)),
  }

  const { number, parentHash, hash } = unverifiedHeaderFromJson(json)
  if (number - 1 > head.number) throw new BlockNotYetServed(number - 1)
  if (parentHash !== head.hash) throw notSynced()
  const block = blockFromJson({ ...json, hash }, hash)

  // Take the block's hash from its first transaction, because only transactions show the hash that geth has
  // for a pending block.
  const [first = {}] = jsonList(given['transactions'], 'transactions')
  const own = jsonHash(jsonObject(first, 'a transaction')['blockHash'] ?? hash, 'blockHash') as BlockHash

  // Remove the placeholder beacon root again, so that the replay makes no system call for a root that the
  // block lacks.
  const { parentBeaconBlockRoot: _, ...withoutRoot } = block.header
  return { ...block, header: { ...(given['parentBeaconBlockRoot'] ? block.header : withoutRoot), hash: own } }
}

/**
 * Returns the state of the served head. It comes from the store if that has the full state, or if missing
 * keys are guessed and then fetched from a complete replica (`guesses`). Otherwise it is built from the
 * results of the node's `prestateTracer`. That is correct for any pending block, because the first
 * transaction that reads a key sees its value in the parent.
 */
function parentState(
  { storeView, settings, guesses, head: { head } }: RpcContext,
  client: ClientCalls,
  { transactions }: ReplayedBlock,
  calls: readonly RawCall[],
): StateView {
  requireTrustedState(storeView)
  if (!storeView.hasPartialState || guesses !== undefined) return storeView.stateAt(head.number)

  // Fetch what the caller's `calls` read, without contract code, and what the pending transactions read, with
  // it.
  const withCode: unknown[] = []
  const withoutCode = client
    .results(...prestateCalls(calls, head.hash, settings))
    .filter((json) => json !== undefined)
  if (transactions.length > 0) {
    const [traces = []] = client.results(['debug_traceBlockByNumber', ['pending', PRESTATE_TRACER]])
    const [latest] = client.results(['eth_getBlockByNumber', ['latest', false]])
    if (jsonObject(latest, 'a block')['hash'] !== head.hash) throw notSynced() // the traces may be of a later block
    withCode.push(...jsonList(traces, 'prestates').map((trace) => jsonObject(trace, 'a trace')['result']))
  }

  const hashAt = (number: number) => {
    const stored = storeView.hashAt(number)
    if (stored) return stored

    const older = client.peek(['eth_getBlockByNumber', [`0x${number.toString(16)}`, false]])
    return older && unverifiedHeaderFromJson(older.result).hash
  }
  return new PrestateView({ withCode, withoutCode }, { blockHash: head.hash, hashAt }, client)
}
