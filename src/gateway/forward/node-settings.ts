/**
 * Applies the *endpoint's settings*, which are the gas cap, timeouts and minimum tip that replicas use, to a
 * call that a node or an upstream serves. That server does not know the operator's options, and would compute
 * fees at its own head.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { Call } from '#gateway/calls/calls.ts'
import {
  type EndpointLimits,
  hasSpentShare,
  withEndpointLimits,
} from '#ethereum/rpc/node-load/endpoint-limits.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { type ForwardResponse, gatewayError, toForwardResponse } from './master-request.ts'

interface Context {
  readonly settings: EndpointLimits
  readonly head: HeadContext
  /** Reads the header of `head` from a replica, if there is one. */
  readonly readHeader: () => Promise<unknown>
  /** Sends a call to a node that has `head`. */
  readonly request: (method: string, params: readonly unknown[]) => Promise<ForwardResponse | undefined>
}

/**
 * Rewrites a call so that a node applies the endpoint's settings. To do so, it may first read the node's
 * suggested tip, or the head's gas limit if the endpoint's gas cap is lower than the node's
 * (`isGasCapLowered`). Returns undefined if such a read fails.
 */
export async function withinSettings(call: Call, context: Context): Promise<Call | undefined> {
  const { settings, head } = context
  const needsTip = call.method === 'eth_fillTransaction' && settings.minPriorityFee > 0
  const needsBlock = /_(estimateGas|simulateV1)$/.test(call.method) && settings.isGasCapLowered

  const tip = needsTip ? await resultOf(context, 'eth_maxPriorityFeePerGas') : Infinity
  let block: unknown = {}
  if (needsBlock) {
    block = await context.readHeader()
    block ??= await resultOf(context, 'eth_getBlockByNumber', quantityText(head.head.number), false)
  }
  if (tip === undefined || block === undefined) return undefined

  const blockGasLimit = Number((block as { readonly gasLimit?: unknown }).gasLimit ?? Infinity)
  return { ...call, params: withEndpointLimits(call, { ...settings, clientTip: Number(tip), blockGasLimit }) }
}

/**
 * Fills in the gas of an `eth_fillTransaction` if the endpoint's gas cap is lower than the node's, because
 * the node would estimate it under its own cap. Returns any other call unchanged.
 *
 * @returns the call, or the error of the estimate, or undefined if the node fails
 */
export async function withEstimatedGas(
  call: Call,
  context: Context,
): Promise<Call | ForwardResponse | undefined> {
  const [fields] = call.method === 'eth_fillTransaction' ? (call.params as [{ readonly gas?: unknown }]) : []
  if (!context.settings.isGasCapLowered || fields == null || fields.gas != null) return call

  const params = [{ ...fields, nonce: undefined }, quantityText(context.head.head.number)]
  const estimate = await withinSettings({ ...call, method: 'eth_estimateGas', params }, context)
  const response = estimate && (await context.request(estimate.method, estimate.params as unknown[]))
  if (response?.kind !== 'result') return response
  return { ...call, params: [{ ...fields, gas: JSON.parse(response.json) }] }
}

/**
 * Returns an error in place of an `eth_simulateV1` result that `withinSettings` may have made wrong. That
 * function gives the calls of a simulation equal shares of the gas cap, whereas a replica gives each call all
 * the gas that is left. So a call that has failed at the node may only have run out of its share.
 *
 * @param given the call as the caller wrote it, and `sent` as the node got it
 */
export function limitError(
  { given, sent }: Record<'given' | 'sent', Call>,
  response: ForwardResponse | undefined,
  { isGasCapLowered, callGasMax }: EndpointLimits,
): ForwardResponse | undefined {
  if (!isGasCapLowered || given.method !== 'eth_simulateV1' || response?.kind !== 'result') return undefined
  if (!hasSpentShare({ given: given.params, sent: sent.params }, JSON.parse(response.json))) return undefined

  const message = `a call needs more than an equal share of --rpc-gas-cap: give each call a gas limit, and at most ${callGasMax} in all`
  return gatewayError({ code: CODE.clientLimit, message })
}

/**
 * Serves a fee method without a block parameter, such as `eth_gasPrice`, as a replica at the served head
 * would. Returns undefined if no node responds.
 */
export async function feeResponse(method: string, context: Context) {
  const result = await feeOf(method, context)
  return result === undefined ? undefined : toForwardResponse({ result })
}

/** Computes the result of a fee method from the node's tip and its fee history at the served head. */
async function feeOf(method: string, context: Context): Promise<string | null | undefined> {
  if (method === 'eth_maxPriorityFeePerGas') {
    const tip = quantityOf(await resultOf(context, method))
    const floor = BigInt(context.settings.minPriorityFee)
    return tip === undefined ? undefined : quantityText(tip < floor ? floor : tip)
  }

  const history = await resultOf(context, 'eth_feeHistory', '0x1', quantityText(context.head.head.number), [])
  const { baseFeePerGas, baseFeePerBlobGas } = (history ?? {}) as Record<string, unknown[] | undefined>
  const current = quantityOf(baseFeePerGas?.[0])
  const next = quantityOf(baseFeePerGas?.[1])
  if (current === undefined || next === undefined) return undefined

  if (method === 'eth_baseFee') return quantityText(next)
  if (method === 'eth_blobBaseFee') {
    const fee = quantityOf(baseFeePerBlobGas?.[1])
    return fee ? quantityText(fee) : null // it is 0 only on a chain without blobs
  }

  // The remaining method is eth_gasPrice.
  const tip = quantityOf(await feeOf('eth_maxPriorityFeePerGas', context))
  return tip === undefined ? undefined : quantityText(tip + current)
}

/** Sends a call, and returns its parsed result. Returns undefined for null, for an error, and without a response. */
async function resultOf({ request }: Context, method: string, ...params: unknown[]): Promise<unknown> {
  const response = await request(method, params)
  return response?.kind === 'result' ? (JSON.parse(response.json) ?? undefined) : undefined
}

function quantityOf(value: unknown): bigint | undefined {
  return typeof value === 'string' && /^0x[\da-f]{1,64}$/i.test(value) ? BigInt(value) : undefined
}
