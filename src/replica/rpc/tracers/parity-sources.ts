/**
 * The two sources of the blocks and state that trace_* runs on: the store, and the node for what the store
 * lacks. trace_* has two *formats*, geth's and reth's, of which a cluster uses one.
 *
 * Where the node is the source, call traces come from its own trace_* if it has them in the cluster's format.
 * Otherwise the replica runs its own tracers on the node's block and *prestates*, the results of
 * `prestateTracer`, which list the state that each transaction reads.
 *
 * If both sources fail, the call is forwarded, and a node or upstream with its own trace_* may still serve
 * it.
 */
import { blockFromJson, checkedHeaderFromJson, needsRawBlock } from '#ethereum/chain/block/block-json.ts'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { jsonBigint, jsonHash, jsonList, jsonNumber, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import type { ReplayedBlock } from '#ethereum/evm/trace/block-session.ts'
import { fromUtf8, toHex } from '#base/lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { BlockSelector } from '#ethereum/rpc/decode/params.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { CODE, failed } from '#ethereum/rpc/server/errors.ts'
import type { ClientCall, Subject } from '#replica/rpc/state-fetch/state-need.ts'
import { ClientCalls } from '#replica/rpc/trace-state/client-calls.ts'
import { type Position, PRESTATE_TRACER, PrestateView } from '#replica/rpc/trace-state/prestate-view.ts'
import { prestateCalls, type RawCall } from '#replica/rpc/trace-state/prestate-call.ts'
import { replayOf, stateAfter } from './replayed-block.ts'
import { type TracedRange, traceTransactions } from './trace-block.ts'
import type { Tracer, TracerDeps } from './tracer.ts'
import {
  BlockNotYetServed,
  type BlockState,
  findNumber,
  ForwardRequired,
  isUnsetFinalityTag,
  NonCanonicalBlock,
  notSynced,
  prunedHistory,
  type RpcContext,
  UnknownBlockHash,
} from '#replica/rpc/view/rpc-context.ts'
import type { TraceOutput } from '#replica/rpc/view/trace-output.ts'
import { requireRules, rulesOfBlock } from '#replica/rpc/view/block-rules.ts'
import type { FlatTrace } from './parity-tracer.ts'
import { gethFilterRange, gethUnknownBlock } from '#ethereum/rpc/dialect/trace-format.ts'
import type { TraceFilter } from '#ethereum/rpc/decode/trace-filter.ts'
import type { BlockRange } from '#ethereum/rpc/server/size-errors.ts'

/**
 * Disables the timeout per transaction, so that only the request's timeout applies, because trace_* has no
 * parameter for a longer one.
 */
const UNTIMED = { timeout: '24h' }

export interface TransactionLocation {
  readonly number: number
  readonly index: number
}

/** A block, or one transaction of it, that is ready to be traced. */
export interface Replayable {
  readonly header: Header
  readonly rules: Rules
  ommers(): readonly Header[]
  trace(tracing: Pick<TracedRange, 'tracer' | 'around'>, output: TraceOutput): void
}

/** Provides the blocks and state for trace_*, either from the store or from the node. */
export interface TraceSource {
  /** Returns the number of a block. For an unknown one, reth's format returns undefined, and geth's throws its error. */
  findBlock(where: BlockSelector): number | undefined
  findTransaction(hash: Uint8Array): TransactionLocation | undefined
  /** Returns the traces of a block or transaction if the source has them without a replay. */
  readyTraces(number: number, index?: number): readonly FlatTrace[] | undefined
  replay(number: number, index?: number): Replayable
  /** Runs `trace` on the state after a block. */
  withState(number: number, calls: readonly RawCall[], trace: (state: BlockState) => void): void
}

/**
 * Runs `trace` on the store, or on the node's data if the store cannot serve it. A run that needs data from
 * the node throws, and is repeated once another thread has fetched that data.
 *
 * @param of what is being traced, such as a block number. The node's responses are kept until this changes.
 * @throws ForwardRequired to fetch state, or if neither source can serve it; and whatever `trace` throws
 */
export function withSource<T>(context: RpcContext, of: Subject, trace: (source: TraceSource) => T): T {
  const client = new ClientCalls(context, of)

  // Try the store first, unless this is a repeated run that already has responses from the node.
  try {
    if (!client.hasResponses) return trace(storeSource(context))
  } catch (error) {
    if (!(error instanceof ForwardRequired) || error.fallback.reason === 'low_memory') throw error

    // `error.need` says what to fetch before the call runs again. Rethrow such a request, unless it asks for
    // single keys of a block. That happens if the block has no witness, and each key would take one round
    // trip, so the node becomes the source instead. That requires a call that may wait for fetched data,
    // which `context.supplied` indicates.
    const isSlow = error.need?.kind === 'keys' && typeof error.need.of === 'number'
    if (error.need !== undefined && !isSlow) throw error
    if (context.supplied === undefined)
      throw untraceable(context, 'it needs --masters to get older state from a node')
  }

  try {
    return trace(new ClientSource(context, client))
  } catch (error) {
    if (faultCode(error) !== 'chain/malformed') throw error
    const remedy = 'the node must retain the state of this block, and serve the debug or trace API'
    throw untraceable(context, `${remedy} (${messageOf(error)})`)
  }
}

/**
 * Returns the number of a block on the served chain.
 *
 * @throws RpcFailure if there is no such block
 */
export function requireBlock(source: TraceSource, where: BlockSelector): number {
  const number = source.findBlock(where)
  if (number !== undefined) return number
  throw failed('server', where.kind === 'hash' ? 'header for hash not found' : 'header not found')
}

/**
 * Returns the request to forward a call for a block that neither source can trace. If forwarding fails, the
 * caller gets an error that is not retryable, because the node may have no trace_* at all.
 */
function untraceable({ storeView, head }: RpcContext, reason: string): ForwardRequired {
  const range = `${storeView.historyFrom + 1} to ${head.head.number}`
  const message = `cannot trace: this replica has state history for blocks ${range}, and ${reason}`
  return new ForwardRequired({ reason: 'old_state', error: { code: CODE.server, message } })
}

function storeSource(context: RpcContext): TraceSource {
  const { storeView, head } = context
  return {
    findBlock: (where) => findStored(context, where),
    findTransaction(hash) {
      const found = storeView.transaction(hash)
      if (found !== undefined) return found.number <= head.head.number ? found : undefined

      // The transaction may be in a block that the store lacks, unless the store has the chain from genesis.
      if (storeView.hasPartialState || storeView.chainFrom > 0) throw prunedHistory(context)
      return undefined
    },
    readyTraces(number) {
      const cached = context.cachedTraces?.get(number)
      return cached && (JSON.parse(fromUtf8(cached)) as FlatTrace[])
    },
    replay(number, index) {
      // Forward the store's start block (`headersFrom`) and older ones, which were fetched only for the block
      // history, because the store lacks their parents' state.
      if (storeView.hasPartialState && number <= storeView.headersFrom) throw prunedHistory(context)

      const replay = replayOf(context, number, { index })
      const range = { ...UNTIMED, first: index ?? 0, last: index ?? replay.block.transactions.length - 1 }
      return {
        header: replay.block.header,
        rules: replay.rules,
        ommers: () => storeView.blockSummary(number)?.ommers ?? [],
        trace: (tracing, output) => traceTransactions(context, replay, { ...tracing, ...range }, output),
      }
    },
    withState: (number, calls, trace) => trace(stateAfter(context, number, calls)),
  }
}

/**
 * Implements `findBlock` on the store. In reth's format, a block that has left the chain is unknown, whereas
 * geth's format runs calls on it.
 *
 * @throws RpcFailure, and as `findNumber` does
 */
export function findStored(context: RpcContext, where: BlockSelector): number | undefined {
  const isGeth = context.settings.traceFormat === 'geth'
  if (isGeth && isUnsetFinalityTag(context, where)) throw gethUnknownBlock(where)

  try {
    return (
      findNumber(context, where.kind === 'hash' ? { ...where, requireCanonical: false } : where) ??
      unknownBlock(context, where)
    )
  } catch (error) {
    // Treat an unknown hash like a pruned block if the call may wait for the node (`supplied`). The node is
    // then asked, and may have the block on a side chain.
    if (isGeth && error instanceof UnknownBlockHash && context.supplied) throw prunedHistory(context)
    if (!(error instanceof NonCanonicalBlock)) throw error
    return sideBlock(context, where, error)
  }
}

/**
 * Resolves the range of a filter in geth's format, unless it names a block by its hash.
 *
 * @throws RpcFailure, BlockNotYetServed
 */
export function checkGethRange(
  { head, announcedNumber, settings }: RpcContext,
  filter: TraceFilter,
): BlockRange | undefined {
  // Wait for a block that a master has announced, but that is not served yet.
  for (const end of [filter.from, filter.to])
    if (end.kind === 'number' && end.number > head.head.number && end.number <= announcedNumber)
      throw new BlockNotYetServed(end.number)

  return filter.blockHash ? undefined : gethFilterRange(filter, head, settings.traceFilterBlocksMax)
}

/** Handles an unknown block: throws geth's error in geth's format, and returns undefined in reth's. */
function unknownBlock({ settings }: RpcContext, where: BlockSelector): undefined {
  if (settings.traceFormat === 'geth') throw gethUnknownBlock(where)
}

/**
 * Handles a block on a side chain: returns undefined in reth's format, and throws in geth's.
 *
 * @param elsewhere the error to throw unless a canonical block is required. It makes the call run where that block's
 *   state is.
 */
function sideBlock({ settings }: RpcContext, where: BlockSelector, elsewhere: Error): undefined {
  if (settings.traceFormat !== 'geth') return
  throw where.kind === 'hash' && where.requireCanonical
    ? failed('notFound', `block ${where.hash} is not canonical`)
    : elsewhere
}

/**
 * The source that reads from the node. Its methods throw a `chain/malformed` Fault if the node fails to
 * trace, or its response is unusable.
 *
 * Calls to the node do not block. `results` throws if a response is missing, and the run is repeated once it
 * has been fetched. `peek` only notes a missing response, and the enclosing `speculate` throws at its end, so
 * that one round trip fetches them all.
 */
class ClientSource implements TraceSource {
  readonly #context: RpcContext
  readonly #client: ClientCalls

  constructor(context: RpcContext, client: ClientCalls) {
    this.#context = context
    this.#client = client
  }

  findBlock(where: BlockSelector): number | undefined {
    try {
      return findStored(this.#context, where)
    } catch (error) {
      if (!(error instanceof ForwardRequired)) throw error

      // The store has forwarded the lookup, so the block is either pending or older than the store.
      if (where.kind === 'number') return where.number
      if (where.kind === 'hash') return this.#findByHash(where)
      if (where.tag === 'pending') throw error
      if (where.tag === 'earliest') return 0
      return this.#context.head[where.tag === 'latest' ? 'head' : where.tag].number
    }
  }

  /** Implements `findBlock` for a hash that the store lacks. */
  #findByHash(where: Extract<BlockSelector, { kind: 'hash' }>): number | undefined {
    const context = this.#context
    const json = this.#lookUp(['eth_getBlockByHash', [where.hash, false]])
    const header = json === null ? undefined : checkedHeaderFromJson(json, where.hash)
    if (header === undefined || header.number > context.head.head.number) return unknownBlock(context, where)

    return (
      this.#onChain(header) ?? sideBlock(context, where, untraceable(context, 'none for this side chain'))
    )
  }

  findTransaction(hash: Uint8Array): TransactionLocation | undefined {
    const { storeView, head } = this.#context
    const stored = storeView.transaction(hash)
    if (stored !== undefined) return stored.number <= head.head.number ? stored : undefined

    const json = this.#lookUp(['eth_getTransactionReceipt', [toHex(hash)]])
    // In geth's format, forward an unknown hash, because geth's trace_* fails if the transaction may be older
    // than its index.
    if (json === null && this.#context.settings.traceFormat === 'geth')
      throw new ForwardRequired({ reason: 'old_block', result: null })
    if (json === null) return undefined

    const { blockNumber, blockHash, transactionIndex } = jsonObject(json, 'a receipt')
    const number = this.#onChain({
      number: jsonNumber(blockNumber, 'blockNumber'),
      hash: jsonHash(blockHash, 'blockHash') as BlockHash,
    })
    return number === undefined
      ? undefined
      : { number, index: jsonNumber(transactionIndex, 'transactionIndex') }
  }

  /**
   * Returns the traces from the node's own trace_*, whose response is a fraction of the size of a prestate.
   * The response is used only if it covers exactly the requested transactions, because a node without the
   * method may respond with anything.
   */
  readyTraces(number: number, index?: number): readonly FlatTrace[] | undefined {
    const blockHash = this.#hashAt(number)
    const all = jsonList(jsonObject(this.#block(blockHash, false), 'a block')['transactions'], 'transactions')
    const hashes = index === undefined ? all : [all[index]]

    const [traces] = this.#client.results(
      index === undefined ? ['trace_block', [quantityText(number)]] : ['trace_transaction', hashes],
    )

    if (!Array.isArray(traces) || !traces.every((trace) => trace?.blockHash === blockHash)) return undefined
    const traced = new Set(traces.flatMap(({ transactionHash }) => transactionHash ?? []))
    return String([...traced]) === String(hashes) ? traces : undefined
  }

  replay(number: number, index?: number): Replayable {
    const context = this.#context
    const client = this.#client
    requireRules(context, number) // first, because a block with unknown rules may fail to decode

    const hash = this.#hashAt(number)
    const json = this.#block(hash, true)
    const [raw] = needsRawBlock(json) ? client.results(['debug_getRawBlock', [hash]]) : []
    const block = blockFromJson(json, hash, raw)
    const { header } = block
    const rules = rulesOfBlock(context, number, header.timestamp)

    const inputs = this.#inputsOf(block, index)
    const ommerCalls = jsonList(jsonObject(json, 'a block')['uncles'] ?? [], 'uncles').map(
      (_, i): ClientCall => ['eth_getUncleByBlockHashAndIndex', [hash, quantityText(i)]],
    )

    return {
      header,
      rules,
      ommers: () => client.results(...ommerCalls).map((ommer) => headerFromJson(ommer)),
      trace: ({ tracer, around }, output) =>
        client.speculate(() => {
          const wrong: number[] = []
          for (const { index: i, prestate, gasUsed } of inputs) {
            const view = new PrestateView(
              { withCode: [prestate] },
              { ...this.#positionOf(header), index: i },
              client,
            )

            // Compare each replay's gas with the node's receipt, to detect a prestate that gives a wrong result.
            const checked = (deps: TracerDeps): Tracer => {
              const { watcher, write } = tracer(deps)
              return {
                watcher,
                write(ended) {
                  if (ended.gasUsed === gasUsed) write(ended)
                  else wrong.push(i)
                },
              }
            }

            const range = { ...UNTIMED, tracer: checked, around, first: i, last: i }
            traceTransactions(context, { block, rules, view, startIndex: i }, range, output)
          }

          if (wrong.length > 0)
            throw new Fault(
              'chain/malformed',
              `the replay of transaction ${wrong[0]} contradicts its receipt`,
            )
        }),
    }
  }

  withState(number: number, calls: readonly RawCall[], trace: (state: BlockState) => void): void {
    const hash = this.#hashAt(number)
    const header = checkedHeaderFromJson(this.#block(hash, false), hash)
    const prestates = this.#client.results(...prestateCalls(calls, hash, this.#context.settings))

    // Ignore the prestates that failed, because a call may be valid only after the preceding calls. The view
    // then reads that call's keys one by one.
    const known = prestates.filter((prestate) => prestate !== undefined)
    const view = new PrestateView({ withoutCode: known }, this.#positionOf(header), this.#client)
    const rules = rulesOfBlock(this.#context, number, header.timestamp)
    this.#client.speculate(() => trace({ view, header, rules }))
  }

  /** Fetches the prestate and the gas used of each transaction, or of the one at `index`. */
  #inputsOf({ header, transactions }: ReplayedBlock, index: number | undefined) {
    const inputOf = (i: number, prestate: unknown, receipt: unknown) => {
      const { blockHash, gasUsed } = jsonObject(receipt, 'a receipt')
      if (blockHash !== header.hash) throw notSynced() // the node has moved to another branch
      return {
        index: i,
        prestate: jsonObject(prestate, 'a prestate'),
        gasUsed: jsonBigint(gasUsed, 'gasUsed'),
      }
    }

    if (index !== undefined) {
      const hash = toHex(transactions[index]?.hash ?? new Uint8Array(0))
      const [prestate, receipt] = this.#client.results(
        ['debug_traceTransaction', [hash, PRESTATE_TRACER]],
        ['eth_getTransactionReceipt', [hash]],
      )
      return [inputOf(index, prestate, receipt)]
    }

    if (transactions.length === 0) return []
    const results = this.#client.results(
      ['debug_traceBlockByHash', [header.hash, PRESTATE_TRACER]],
      ['eth_getBlockReceipts', [header.hash]],
    )
    const traces = jsonList(results[0], 'prestates')
    const receipts = jsonList(results[1], 'receipts')
    return transactions.map((_, i) => inputOf(i, jsonObject(traces[i], 'a trace')['result'], receipts[i]))
  }

  #positionOf({ hash, number, parentHash }: Header): Position {
    return {
      blockHash: hash,
      hashAt: (ancestor) => (ancestor === number - 1 ? parentHash : this.#peekHash(ancestor)),
    }
  }

  /** Returns the number of a block if it is on the served chain. */
  #onChain({ number, hash }: BlockRef): number | undefined {
    return number <= this.#context.head.head.number && this.#hashAt(number) === hash ? number : undefined
  }

  #hashAt(number: number): BlockHash {
    return this.#client.speculate(() => this.#peekHash(number)) as BlockHash
  }

  /**
   * Returns a block's hash from the store or the node, or undefined until the node has responded. A block
   * that is older than the store is final, so every node that has it agrees on its hash.
   */
  #peekHash(number: number): BlockHash | undefined {
    const stored = this.#context.storeView.hashAt(number)
    if (stored !== undefined) return stored

    const response = this.#client.peek(['eth_getBlockByNumber', [quantityText(number), false]])
    if (response === undefined) return undefined
    if (response.result == null) throw prunedHistory(this.#context)
    return headerFromJson(response.result).hash
  }

  #block(hash: BlockHash, hasTransactions: boolean): unknown {
    const [json] = this.#client.results(['eth_getBlockByHash', [hash, hasTransactions]])
    if (json == null) throw prunedHistory(this.#context)
    return json
  }

  /**
   * Looks up a block or receipt by hash at the node. A null result is accepted only if the node has the block
   * before the store's first one, so that the two together cover the whole chain. Otherwise the call is
   * forwarded.
   */
  #lookUp(call: ClientCall): unknown {
    const older = quantityText(Math.max(0, this.#context.storeView.chainFrom - 1))
    const [json, lastOlderBlock] = this.#client.results(call, ['eth_getBlockByNumber', [older, false]])
    if (json === undefined || (json === null && lastOlderBlock == null)) throw notSynced()
    return json
  }
}
