/**
 * Writes the limits of Drover's own endpoint into a call for a node, which knows nothing of the operator's
 * options. These are the gas cap, the timeouts, the minimum priority fee and the length of the fee history.
 * Gateways apply them to the calls that they forward, and replicas to the traces that they request from a
 * node.
 *
 * The gas cap is *lowered* if some node has a higher one than the endpoint. A cap of 0 means no limit.
 */
import { fieldNames, isPlainObject, nameOf } from '#ethereum/rpc/decode/go-struct.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { CallPath } from '#ethereum/rpc/pass-through/table.ts'
import type { RpcSettings } from '#ethereum/rpc/server/settings.ts'
import { timeoutMsOf, timeoutText, traceOptionsOf, withTraceOptions } from './trace-options.ts'
import { type NodeCall, workloadOf } from './workload.ts'

const COUNT = /^(0x[\da-f]{1,16}|\d{1,19})$/i
const GAS = fieldNames('gas')
/** The gas of a plain transfer. `eth_estimateGas` ignores a gas limit below it. */
const TRANSFER_GAS = 21_000

type Fields = Readonly<Record<string, unknown>>

export interface EndpointLimits
  extends Pick<
    RpcSettings,
    'isGasCapLowered' | 'callGasMax' | 'callTimeMaxMs' | 'minPriorityFee' | 'feeHistoryBlocksMax'
  > {
  readonly requestTimeMaxMs?: number
  /** The priority fee that the node suggests. */
  readonly clientTip?: number
  /** The gas limit of the served head. Estimates and simulations need it if the gas cap is lowered. */
  readonly blockGasLimit?: number | undefined
}

/**
 * Returns the parameters of a call with the limits that a replica would have applied.
 *
 * @param call with parameters in the form that every node reads alike (`toClientParams`)
 * @throws RpcFailure if its timeout is invalid
 */
export function withEndpointLimits(call: NodeCall, limits: EndpointLimits): unknown {
  const { method, params: given } = call
  if (!Array.isArray(given) || given.length === 0) return given

  const params = given.with(0, firstParam(method, given, limits))

  // Cap the timeout of a trace at that of the whole request. Unless it traces mined transactions (a
  // `replay`), cap it at the timeout of one EVM call too.
  const options = traceOptionsOf(call)
  const { callTimeMaxMs, requestTimeMaxMs = Infinity } = limits
  const timeMaxMs = Math.min(requestTimeMaxMs, workloadOf(call) === 'replay' ? Infinity : callTimeMaxMs)

  if (options === undefined || timeoutMsOf(options) <= timeMaxMs) return params
  return withTraceOptions({ method, params }, { timeout: timeoutText(timeMaxMs) })
}

/**
 * Returns true if a call of a simulation may have failed only because `withEndpointLimits` gave it a share of
 * the gas cap. A replica would have given that call all the gas that the earlier calls had left. A failed
 * call counts if its gas limit was changed, and it used more than half of that limit.
 *
 * @param params the parameters as the caller gave them, and as they were sent to the node
 * @param blocks the node's result
 */
export function hasSpentShare(params: Record<'given' | 'sent', unknown>, blocks: unknown): boolean {
  const callsOf = (list: unknown) => objectsAt(list, [0, 'blockStateCalls', '*', 'calls', '*'])
  const given = callsOf(params.given)
  const sent = callsOf(params.sent)

  return objectsAt(blocks, ['*', 'calls', '*']).some(({ status, gasUsed }, i) => {
    const gas = sent[i]?.['gas']
    const gotShare = sent.length > 1 && gas !== given[i]?.['gas']
    return gotShare && status !== '0x1' && Number(gasUsed) > Number(gas) / 2
  })
}

/** Returns the first parameter of a call, with the endpoint's limits applied to it. */
function firstParam(method: string, params: readonly unknown[], limits: EndpointLimits): unknown {
  const { callGasMax, isGasCapLowered, feeHistoryBlocksMax, blockGasLimit = Infinity } = limits
  const [first] = params

  if (method === 'eth_feeHistory') {
    const isCount = typeof first !== 'object' && COUNT.test(`${first as string}`)
    return isCount && Number(first) > feeHistoryBlocksMax ? quantityText(feeHistoryBlocksMax) : first
  }
  if (method === 'eth_fillTransaction') return mapAt(first, [], (fields) => withFeeFloor(fields, limits))

  // Find where the parameter has calls to which the gas cap applies. Those of a simulation share the cap.
  const path = methodOf(method)?.calls
  if (path === undefined || callGasMax === 0) return first
  if (path[0] === 'blockStateCalls') return isGasCapLowered ? withSharedGas(first, path, limits) : first

  return mapAt(first, path, (fields) => {
    const stated = gasOf(fields)
    const isEstimate = method === 'eth_estimateGas'
    if (stated !== undefined && !(isEstimate && stated < TRANSFER_GAS))
      return stated <= callGasMax ? fields : withGas(fields, callGasMax)

    // Add a gas limit only if the node would otherwise exceed our cap. An estimate without one searches up to
    // the block's gas limit, which its fourth parameter may override.
    const implied = isEstimate ? (gasLimitOf(params[3]) ?? blockGasLimit) : Infinity
    return isGasCapLowered && implied > callGasMax ? withGas(fields, callGasMax) : fields
  })
}

/**
 * Divides the gas cap among the calls of a simulation. The cap applies to the whole simulation, and no
 * parameter sets it. So calls that need little keep their gas limits, and the other calls share the remaining
 * gas equally.
 */
function withSharedGas(simulation: unknown, path: CallPath, limits: EndpointLimits): unknown {
  const wanted = objectsAt(simulation, path).map((call) => gasOf(call) ?? Infinity)
  let gasLeft = limits.callGasMax
  let sharers = wanted.length
  for (const gas of wanted.sort((a, b) => a - b)) {
    if (gas * sharers <= gasLeft) {
      gasLeft -= gas
      sharers--
    }
  }
  if (sharers === 0) return simulation

  const share = Math.floor(gasLeft / sharers)
  let { blockGasLimit = Infinity } = limits
  return mapAt(simulation, path.slice(0, 2), (block) => {
    blockGasLimit = gasLimitOf(block['blockOverrides']) ?? blockGasLimit
    // Count a call without a gas limit at its block's gas limit, because the node gives it all that the block
    // has left.
    const limited = (call: Fields) => ((gasOf(call) ?? blockGasLimit) <= share ? call : withGas(call, share))
    return mapAt(block, path.slice(2), limited)
  })
}

/**
 * Returns a call's gas limit, or undefined if it may have none. geth matches field names in any case, so
 * `gas` may occur in several spellings, of which this returns the highest value. They can occur in a method
 * that only nodes serve, because no replica has normalised its parameters.
 */
function gasOf(call: Fields): number | undefined {
  const values = Object.entries(call)
    .filter(([name]) => nameOf(GAS, name))
    .map(([, value]) => value)
  if (call['gas'] == null || values.includes(null)) return undefined
  return Math.max(...values.map((value) => quantityOf(value) ?? Infinity))
}

function gasLimitOf(blockOverrides: unknown): number | undefined {
  return quantityOf((blockOverrides as Fields | null | undefined)?.['gasLimit'])
}

function quantityOf(value: unknown): number | undefined {
  return typeof value !== 'object' && Number(value) >= 0 ? Number(value) : undefined
}

function withGas(call: Fields, gas: number): Fields {
  const others = Object.entries(call).filter(([name]) => nameOf(GAS, name) === undefined)
  return { ...Object.fromEntries(others), gas: quantityText(gas) }
}

/** Sets the minimum priority fee in a transaction that has no fees, if the node would suggest a lower one. */
function withFeeFloor(fields: Fields, { minPriorityFee, clientTip = Infinity }: EndpointLimits): Fields {
  const hasNoFee = (fields['gasPrice'] ?? fields['maxPriorityFeePerGas'] ?? null) === null
  if (clientTip < minPriorityFee && hasNoFee)
    return { ...fields, maxPriorityFeePerGas: quantityText(minPriorityFee) }
  return fields
}

/** Replaces the objects at a path. Names match in any case, and a value of another shape stays as it is. */
function mapAt(value: unknown, [step, ...rest]: CallPath, change: (fields: Fields) => unknown): unknown {
  if (Array.isArray(value))
    return value.map((each, i) => (step === '*' || step === i ? mapAt(each, rest, change) : each))
  if (!isPlainObject(value)) return value
  if (step === undefined) return change(value as Fields)

  const names = fieldNames(String(step))
  return Object.fromEntries(
    Object.entries(value).map(([name, each]) => [
      name,
      nameOf(names, name) ? mapAt(each, rest, change) : each,
    ]),
  )
}

/** Lists the objects at a path. */
export function objectsAt(value: unknown, path: CallPath): Fields[] {
  const found: Fields[] = []
  mapAt(value, path, (fields) => found.push(fields))
  return found
}
