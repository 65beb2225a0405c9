/**
 * Keeps the endpoint's limits and fees while an execution client stands in for the replicas (stand-in.ts). The client
 * knows nothing of the operator's options, and computes fees at its own head.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import { exceeds } from '#chain/client-settings.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import type { Call } from '#rpc/envelope.ts'
import { withEndpointSettings } from '#rpc/forwarded-settings.ts'
import { queriedRange } from '#rpc/queried-range.ts'
import { overRangeLimit, tooManyBlocks, traceRangeTooLarge } from '#rpc/size-errors.ts'
import type { GatewayEnforced } from '#gateway/routing/endpoint-settings.ts'
import { type ForwardResponse, toForwardResponse } from './master-request.ts'

export const FEE_METHODS = /^eth_(baseFee|blobBaseFee|gasPrice|maxPriorityFeePerGas)$/

interface Context {
  readonly settings: GatewayEnforced
  readonly head: HeadContext
  /** Sends a call to a client that has `head`. */
  readonly request: (method: string, params: readonly unknown[]) => Promise<ForwardResponse | undefined>
}

/**
 * Returns the call that makes a client apply the endpoint's settings, or undefined if no client responds.
 *
 * @throws RpcFailure if the call exceeds a limit
 */
export async function withinSettings(call: Call, context: Context): Promise<Call | undefined> {
  const { settings, head } = context
  checkQuery(call, context)
  const needsTip = call.method === 'eth_fillTransaction' && settings.minPriorityFee > 0
  const needsBlock = call.method === 'eth_estimateGas' && settings.isGasCapLowered
  const tip = needsTip ? await resultOf(context, 'eth_maxPriorityFeePerGas') : Infinity
  const block = needsBlock
    ? await resultOf(context, 'eth_getBlockByNumber', quantityText(head.head.number), false)
    : {}
  if (tip === undefined || block === undefined) return undefined
  const blockGasLimit = () => Number((block as { readonly gasLimit?: unknown }).gasLimit)
  return withEndpointSettings(call, { settings, clientTip: Number(tip), blockGasLimit })
}

/** Serves one of `FEE_METHODS` as a replica at the served head would. Returns undefined if no client responds. */
export async function feeResponse(method: string, context: Context) {
  const result = await feeOf(method, context)
  return result === undefined ? undefined : toForwardResponse({ result })
}

async function feeOf(method: string, context: Context): Promise<string | null | undefined> {
  if (method === 'eth_maxPriorityFeePerGas') {
    const tip = quantityOf(await resultOf(context, method))
    const floor = BigInt(context.settings.minPriorityFee)
    return tip === undefined ? undefined : quantityText(tip < floor ? floor : tip)
  }
  const history = await resultOf(context, 'eth_feeHistory', '0x1', quantityText(context.head.head.number), [])
  const { baseFeePerGas, baseFeePerBlobGas } = (history ?? {}) as Record<string, unknown[] | undefined>
  const [current, next] = [0, 1].map((index) => quantityOf(baseFeePerGas?.[index]))
  if (current === undefined || next === undefined) return undefined
  if (method === 'eth_baseFee') return quantityText(next)
  if (method === 'eth_blobBaseFee') {
    const fee = quantityOf(baseFeePerBlobGas?.[1])
    return fee ? quantityText(fee) : null // it is 0 only on a chain without blobs
  }
  const tip = quantityOf(await feeOf('eth_maxPriorityFeePerGas', context))
  return tip === undefined ? undefined : quantityText(tip + current)
}

function checkQuery(call: Call, { settings, head }: Context): void {
  const { filterBlocksMax, logRangeLimit, traceFilterBlocksMax } = settings
  if (call.method === 'trace_filter') {
    const { from, to } = queriedRange(call, head)
    if (exceeds(to - from, traceFilterBlocksMax)) throw traceRangeTooLarge(traceFilterBlocksMax)
  } else if (call.method === 'eth_getLogs') {
    const { from, to } = queriedRange(call, head)
    if (exceeds(to - from + 1, filterBlocksMax)) throw tooManyBlocks(filterBlocksMax, from)
    if (exceeds(to - from, logRangeLimit)) throw overRangeLimit(logRangeLimit)
  }
}

async function resultOf({ request }: Context, method: string, ...params: unknown[]): Promise<unknown> {
  const response = await request(method, params)
  return response?.kind === 'result' ? (JSON.parse(response.json) ?? undefined) : undefined
}

function quantityOf(value: unknown): bigint | undefined {
  return typeof value === 'string' && /^0x[\da-f]{1,64}$/i.test(value) ? BigInt(value) : undefined
}
