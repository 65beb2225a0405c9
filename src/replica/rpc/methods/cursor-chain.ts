/**
 * Reads the chain that ends in a block named by a cursor of drover_getLogs, which a reorg may have removed.
 * Its *side blocks*, those that are not canonical, are read one at a time, so the depth of the reorg does not
 * matter.
 *
 * Side blocks that the store lacks are fetched from a node. They can be missing because gateways sometimes
 * serve a node's head directly, and such a block may never reach the feed. So are the logs of a block with
 * uncommitted transactions (uncommitted-logs.ts).
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { ClientCalls } from '#replica/rpc/trace-state/client-calls.ts'
import { ForwardRequired, headerAt, type RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { INLINE_BLOCKS_MAX, sideBlock } from '#replica/rpc/view/side-chain.ts'
import { rawFilter } from '#ethereum/rpc/decode/filter.ts'
import { retryFailure } from '#ethereum/rpc/server/retry-reasons.ts'
import { unknownCursor } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import type { StoreView } from '#store/store-view.ts'
import type { BlockRange } from '#ethereum/rpc/server/size-errors.ts'
import type { ClientCall } from '#replica/rpc/state-fetch/state-need.ts'
import { needsNodeLogs, uncommittedBlocks } from './uncommitted-logs.ts'

/**
 * The most blocks of one branch that are fetched from a node. Each block takes two calls, and a cursor may
 * name two branches, so this is a quarter of the calls to nodes that one request may cause.
 */
const NODE_BLOCKS_MAX = replicaRpcLimits.stateFetchesMax.value / 4

type NodeLogs = readonly { readonly logIndex: string }[]

/** The blocks of one branch, which may be canonical or removed. */
export interface Chain {
  readonly hashAt: (number: number) => BlockHash | undefined
  /** Yields a range's blocks in order, each with a view that has them or with the node's matching logs. */
  parts(
    from: number,
    to: number,
  ): Iterable<Readonly<{ from: number; to: number } & ({ storeView: StoreView } | { logs: NodeLogs })>>
}

/**
 * Finds the chain that ends in `tip`.
 *
 * @param filter the log filter as the caller sent it
 * @throws RpcFailure; OffloadRequired; ForwardRequired, to call the node or to try another replica
 */
export function chainOf(tip: BlockRef, filter: object, context: RpcContext): Chain {
  const { storeView, head } = context
  const hashes = new Map<number, BlockHash>()
  const fromNode = new Map<number, NodeLogs>()
  const unknown = () =>
    new ForwardRequired({ reason: 'unknown_block', error: unknownCursor(head.finalized).error })

  const logsCall = (blockHash: BlockHash): ClientCall => {
    const { address, topics } = rawFilter(filter)
    return ['eth_getLogs', [{ blockHash, address, topics }]]
  }

  // Fetches a side block's logs from a node into `fromNode`, and returns the block's parent hash. This moves
  // the call to a compute thread, and fails if the call may not wait for a node (no `supplied`).
  const parentAtNode = ({ number, hash }: BlockRef): BlockHash => {
    context.offloadNow?.()
    if (context.supplied === undefined || fromNode.size === NODE_BLOCKS_MAX) throw unknown()

    const client = new ClientCalls(context, 'branch')
    // Request the logs before the header, because only the error of eth_getLogs for an unknown block causes
    // the next node to be tried.
    const [logs] = client.results(logsCall(hash))
    const [header] = Array.isArray(logs) ? client.results(['eth_getBlockByHash', [hash, false]]) : []
    const found = header as { readonly number: string; readonly parentHash: BlockHash } | undefined
    if (!found || Number(found.number) !== number) throw unknown()

    fromNode.set(number, logs as NodeLogs)
    return found.parentHash
  }

  const storedHashAt = (number: number) =>
    number === head.head.number
      ? head.head.hash
      : (storeView.hashAt(number) ?? storeView.header(number + 1)?.parentHash)

  // Walk back from the tip to `join`, the newest block that is also on the served chain. A long walk moves to
  // a compute thread. A block above the served head that the store cannot provide may still arrive, so the
  // caller is told to retry.
  let { number: join, hash } = tip
  for (; join > head.head.number || storedHashAt(join) !== hash; join--) {
    if (join < storeView.chainFrom) throw unknown()
    if (hashes.size === INLINE_BLOCKS_MAX) context.offloadNow?.()

    const block = { number: join, hash }
    const side = sideBlock(block, head.head, context)
    if (side === undefined && join > head.head.number) throw retryFailure('cursor_ahead')
    hashes.set(join, hash)
    hash = side ? headerAt({ storeView: side }, join).parentHash : parentAtNode(block)
  }

  const hashAt = (number: number) => (number > join ? hashes.get(number) : storedHashAt(number))

  // Yields a range of a view's blocks, with the node's logs for those whose stored logs are incomplete.
  function* storedParts(view: StoreView, { from, to }: BlockRange): ReturnType<Chain['parts']> {
    const incomplete = uncommittedBlocks({ from, to }, { storeView: view, config: context.config })
    const lists = fetchLogs(
      incomplete.map((number) => logsCall(hashAt(number) as BlockHash)),
      context,
    )

    let unread = from
    for (const [i, number] of incomplete.entries()) {
      yield { from: unread, to: number - 1, storeView: view }
      yield { from: number, to: number, logs: lists[i] as NodeLogs }
      unread = number + 1
    }
    yield { from: unread, to, storeView: view }
  }

  return {
    hashAt,
    *parts(from, to) {
      yield* storedParts(storeView, { from, to: Math.min(to, join) })
      for (let number = Math.max(from, join + 1); number <= to; number++) {
        const range = { from: number, to: number }
        const logs = fromNode.get(number)
        if (logs) {
          yield { ...range, logs }
          continue
        }

        // The side block may have expired from the store since the walk above.
        const side = sideBlock({ number, hash: hashes.get(number) as BlockHash }, head.head, context)
        if (!side) throw unknown()
        yield* storedParts(side, range)
      }
    },
  }
}

/**
 * Makes calls of eth_getLogs at a node, from a compute thread.
 *
 * @throws OffloadRequired; ForwardRequired, to call the node, or with an error if none serves them
 */
function fetchLogs(calls: readonly ClientCall[], context: RpcContext): readonly NodeLogs[] {
  if (calls.length === 0) return []
  context.offloadNow?.()
  if (context.supplied === undefined) throw needsNodeLogs()

  const lists = new ClientCalls(context, 'branch').results(...calls)
  if (!lists.every(Array.isArray)) throw needsNodeLogs()
  return lists
}
