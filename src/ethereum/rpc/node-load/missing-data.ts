/**
 * Finds out whether a node lacks the block, state or transaction of a call that it must not be sent. The caller then
 * gets the node's own error instead of a refusal, because programs turn to an archive on those words, and no setting
 * would help.
 *
 * A balance shows whether the node has the state. If it does not, a harmless call of the same method gets the words
 * that the node has for that method.
 */
import {
  classifyError,
  isAboutTheServer,
  isIndependentOfHead,
  isMissingData,
} from '#ethereum/rpc/dialect/client-errors.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { needOf, type SelectedBlock } from '#ethereum/rpc/methods/need.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { nodeLimits } from './limits.ts'
import { withTraceOptions } from './trace-options.ts'
import type { NodeCall, NodeOutcome, NodeRequest } from './workload.ts'

const ZERO_ADDRESS = `0x${'00'.repeat(20)}`
const TRANSFER = { to: ZERO_ADDRESS, gas: '0x186a0' }
/** A legacy transaction of 21,000 gas to the zero address, whose signature is valid but has no known key. */
const SIGNED_TRANSFER = `0xf85f808082520894${'00'.repeat(20)}80801b${`a0${'22'.repeat(32)}`.repeat(2)}`

type Harmless = (call: NodeCall & { readonly params: readonly unknown[] }) => unknown[] | undefined

const asTransfer: Harmless = ({ params: [, block] }) => [TRANSFER, block]
const withoutTraces: Harmless = ({ params: [traced] }) => [traced, []]
// reth returns from noopTracer before it looks for the state.
const withSmallTracer = (call: Parameters<Harmless>[0]): unknown[] =>
  withTraceOptions(call, {
    tracer: '4byteTracer',
    tracerConfig: undefined,
    stateOverrides: undefined,
    blockOverrides: undefined,
  })

/** Shortens the range to its first blocks, which are the ones that a node prunes. */
const asShortFilter: Harmless = (call) => {
  const [from, to = Infinity] = needOf(call).blocks.map(({ number }) => number)
  if (from === undefined) return undefined

  const last = Math.min(to, from + nodeLimits.nodeTraceBlocksMax.value)
  return [{ ...(call.params[0] as object), toBlock: quantityText(last) }]
}

/** For each method, the parameters of a bounded call that reads the same state. */
const HARMLESS: Readonly<Record<string, Harmless>> = {
  eth_call: asTransfer,
  eth_estimateGas: asTransfer,
  eth_createAccessList: asTransfer,
  eth_callMany: ({ params: [, context] }) => [[{ transactions: [TRANSFER] }], context],
  eth_simulateV1: ({ params: [, block] }) => [{ blockStateCalls: [{}] }, block],
  debug_traceCall: (call) => withSmallTracer(call).with(0, TRANSFER),
  debug_traceTransaction: withSmallTracer,
  debug_traceBlockByHash: withSmallTracer,
  debug_traceBlockByNumber: withSmallTracer,
  trace_call: ({ params: [, , block] }) => [TRANSFER, [], block],
  trace_callMany: ({ params: [, block] }) => [[[TRANSFER, []]], block],
  trace_filter: asShortFilter,
  trace_rawTransaction: ({ params: [, , ...rest] }) => [SIGNED_TRANSFER, [], ...rest],
  trace_replayTransaction: withoutTraces,
  trace_replayBlockTransactions: withoutTraces,
}

/**
 * Returns the node's response to a call whose data it lacks, without sending that call. Returns undefined if the node
 * may have the data.
 *
 * @throws the errors of `request`
 */
export async function missingDataOutcome(
  call: NodeCall,
  request: NodeRequest,
): Promise<NodeOutcome | undefined> {
  const { method, params } = call
  const { blocks, isPending } = needOf(call)
  const [block] = blocks
  if (isPending || block === undefined || !Array.isArray(params)) return undefined

  const selector = await selectorOf(block, request)
  if (selector === undefined) return undefined
  const harmless = HARMLESS[method]?.({ method, params })

  // Nodes report an unknown transaction with null, or with words of their own.
  if (selector === null) {
    const outcome = harmless && (await request(method, harmless))
    return outcome?.error !== undefined || outcome?.result === null ? outcome : undefined
  }

  const balance = await request('eth_getBalance', [ZERO_ADDRESS, selector])
  if (!lacksData(balance)) return rejectionOfBlock(method, harmless, request)
  if (harmless === undefined) return balance

  // The harmless call may succeed, because geth can rebuild a recent state for a trace.
  const outcome = await request(method, harmless)
  if (outcome.error === undefined) return outcome.result === null ? outcome : undefined

  // Keep an error about the parameters that remain the caller's, because the node reports that first.
  const isInvalid = isIndependentOfHead(outcome.error) && !isAboutTheServer(classifyError(outcome.error))
  return lacksData(outcome) || isInvalid ? outcome : balance
}

/**
 * Returns the error of a node whose `trace_rawTransaction` takes no block. Such a node rejects the call whichever
 * states it has, so the response must not depend on them.
 */
async function rejectionOfBlock(
  method: string,
  harmless: unknown[] | undefined,
  request: NodeRequest,
): Promise<NodeOutcome | undefined> {
  if (method !== 'trace_rawTransaction' || harmless?.[2] === undefined) return undefined

  const outcome = await request(method, harmless)
  return outcome.error?.code === CODE.invalidParams ? outcome : undefined
}

/**
 * Returns the block as `eth_getBalance` takes it. Returns null for a transaction that is not mined, and undefined if
 * the block is not known.
 */
async function selectorOf({ named, number }: SelectedBlock, request: NodeRequest): Promise<unknown> {
  if (named === undefined) return number === undefined ? undefined : quantityText(number)
  if (named.by === 'block') return { blockHash: named.hash }

  const { result } = await request('eth_getTransactionReceipt', [named.hash])
  return result === null ? null : (result as { readonly blockNumber?: unknown } | undefined)?.blockNumber
}

function lacksData({ error }: NodeOutcome): boolean {
  return error !== undefined && isMissingData(classifyError(error))
}
