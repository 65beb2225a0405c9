/**
 * Applies the endpoint's gas cap, fee floor and length of fee history to a call that is forwarded, if the execution
 * client would apply others. That is the case only if the operator has set them, or if the clients differ.
 */
import { isPlainObject } from './decode/go-struct.ts'
import { quantityText } from './encode/encode.ts'
import { hasTrait } from './method-table.ts'
import type { RpcSettings } from './settings.ts'

const COUNT = /^(0x[\da-f]{1,16}|\d{1,19})$/i

type Fields = Readonly<Record<string, unknown>>

interface Context {
  readonly settings: Pick<
    RpcSettings,
    'isGasCapLowered' | 'callGasMax' | 'minPriorityFee' | 'feeHistoryBlocksMax'
  >
  /** The priority fee that the client suggests. */
  readonly clientTip: number | undefined
  /** Returns the gas limit of the served head. */
  readonly blockGasLimit: () => number
}

/**
 * Returns the parameters of a valid call with the gas limit, priority fee or number of blocks that a replica would
 * have used.
 *
 * @param params from `toClientParams`, so that each field has one spelling
 */
export function withEndpointSettings(method: string, params: unknown, context: Context): unknown {
  if (!Array.isArray(params)) return params
  const changed = changedParam(method, params[0], context)
  return changed ? params.with(0, changed) : params
}

function changedParam(method: string, first: unknown, context: Context): object | string | false {
  if (method === 'eth_callMany' && context.settings.isGasCapLowered)
    return (first as readonly { readonly transactions: readonly Fields[] }[]).map((bundle) => ({
      ...bundle,
      transactions: bundle.transactions.map((call) => ({
        ...call,
        ...(cappedGas(method, call, context) || {}),
      })),
    }))
  if (method === 'eth_feeHistory') {
    const { feeHistoryBlocksMax: max } = context.settings
    return (
      typeof first !== 'object' &&
      COUNT.test(`${first as string}`) &&
      Number(first) > max &&
      quantityText(max)
    )
  }
  if (!isPlainObject(first)) return false
  const fields = first as Fields
  const changed = hasTrait(method, 'gasCapped')
    ? cappedGas(method, fields, context)
    : method === 'eth_fillTransaction' && raisedTip(fields, context)
  return changed && { ...fields, ...changed }
}

function cappedGas(method: string, { gas }: Fields, { settings, blockGasLimit }: Context): Fields | false {
  const { isGasCapLowered, callGasMax } = settings
  if (!isGasCapLowered) return false
  // An estimate without a gas limit searches up to the block's.
  const unstated = method === 'eth_estimateGas' ? blockGasLimit() : Infinity
  return Number(gas ?? unstated) > callGasMax && { gas: quantityText(callGasMax) }
}

function raisedTip(fields: Fields, { settings, clientTip = Infinity }: Context): Fields | false {
  const { minPriorityFee } = settings
  const isOpen = (fields['gasPrice'] ?? fields['maxPriorityFeePerGas'] ?? null) === null
  return clientTip < minPriorityFee && isOpen && { maxPriorityFeePerGas: quantityText(minPriorityFee) }
}
