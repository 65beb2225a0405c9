/**
 * Keeps the endpoint's gas cap and fees when a node or an upstream serves a call. The server
 * knows nothing of the operator's options, and computes fees at its own head.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import type { Call } from './calls.ts'
import { withEndpointSettings } from '#rpc/forwarded-settings.ts'
import type { GatewayEnforced } from '#gateway/routing/endpoint-settings.ts'
import { type ForwardResponse, toForwardResponse } from './master-request.ts'

interface Context {
  readonly settings: GatewayEnforced
  readonly head: HeadContext
  /** Reads the header of `head` from a replica, if there is one. */
  readonly readHeader: () => Promise<unknown>
  /** Sends a call to a client that has `head`. */
  readonly request: (method: string, params: readonly unknown[]) => Promise<ForwardResponse | undefined>
}

/** Returns the call that makes a client apply the endpoint's settings, or undefined if the client fails. */
export async function withinSettings(call: Call, context: Context): Promise<Call | undefined> {
  const { settings, head } = context
  const needsTip = call.method === 'eth_fillTransaction' && settings.minPriorityFee > 0
  const needsBlock = call.method === 'eth_estimateGas' && settings.isGasCapLowered
  const tip = needsTip ? await resultOf(context, 'eth_maxPriorityFeePerGas') : Infinity
  const block = needsBlock
    ? ((await context.readHeader()) ??
      (await resultOf(context, 'eth_getBlockByNumber', quantityText(head.head.number), false)))
    : {}
  if (tip === undefined || block === undefined) return undefined
  const blockGasLimit = () => Number((block as { readonly gasLimit?: unknown }).gasLimit)
  const params = withEndpointSettings(call.method, call.params, {
    settings,
    clientTip: Number(tip),
    blockGasLimit,
  })
  return { ...call, params }
}

/** Serves a method with the trait `fee` as a replica at the served head would. Returns undefined if no client responds. */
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

async function resultOf({ request }: Context, method: string, ...params: unknown[]): Promise<unknown> {
  const response = await request(method, params)
  return response?.kind === 'result' ? (JSON.parse(response.json) ?? undefined) : undefined
}

function quantityOf(value: unknown): bigint | undefined {
  return typeof value === 'string' && /^0x[\da-f]{1,64}$/i.test(value) ? BigInt(value) : undefined
}
