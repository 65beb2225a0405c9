/**
 * Applies the endpoint's gas cap and fee floor to a call that is forwarded, if the execution client would apply
 * others. That is the case only if the operator has set them, or if the clients differ.
 */
import { isPlainObject } from '#rpc/decode/go-struct.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import type { Call } from '#rpc/envelope.ts'
import { headerAt, type RpcContext } from '#replica/rpc/view/rpc-context.ts'

const CAPPED = /^(eth_(call|estimateGas|createAccessList)|debug_traceCall|trace_call)$/

type Fields = Readonly<Record<string, unknown>>
type Context = Pick<RpcContext, 'settings' | 'clientTip' | 'head' | 'snapshot'>

/** Returns the call with the gas limit or priority fee that a replica would have used. */
export function withEndpointSettings(call: Call, context: Context): Call {
  const { method, params } = call
  if (!Array.isArray(params) || !isPlainObject(params[0])) return call
  const [fields, ...others] = params as [Fields, ...unknown[]]
  const changed = CAPPED.test(method)
    ? cappedGas(method, fields, context)
    : method === 'eth_fillTransaction' && raisedTip(fields, context)
  return changed ? { ...call, params: [{ ...fields, ...changed }, ...others] } : call
}

function cappedGas(method: string, { gas }: Fields, context: Context): Fields | false {
  const { isGasCapLowered, callGasMax } = context.settings
  if (!isGasCapLowered) return false
  // An estimate without a gas limit searches up to the block's.
  const unstated =
    method === 'eth_estimateGas' ? headerAt(context, context.head.head.number).gasLimit : Infinity
  return Number(gas ?? unstated) > callGasMax && { gas: quantityText(callGasMax) }
}

function raisedTip(fields: Fields, { settings, clientTip, head }: Context): Fields | false {
  const { minPriorityFee } = settings
  const isTooLow = (clientTip?.(head.head.number) ?? Infinity) < minPriorityFee
  const isOpen = (fields['gasPrice'] ?? fields['maxPriorityFeePerGas'] ?? null) === null
  return isTooLow && isOpen && { maxPriorityFeePerGas: quantityText(minPriorityFee) }
}
