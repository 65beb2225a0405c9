/** Calls about polled filters, from the method's name to the response object. */
import { gatewayLimits } from '#roles/gateway/limits.ts'
import { CODE, resultText, RpcFailure } from '#rpc/errors.ts'
import { type Call, failure, isSettled, type Settled } from '#roles/gateway/forward/calls.ts'
import type { FilterLimits, Filters } from './filters.ts'

const CRITERIA_CHARACTERS_MAX = gatewayLimits.bodyCriteriaCharactersMax.value
const TOO_LARGE = {
  code: CODE.tooLarge,
  message: 'the filters of this batch have too many criteria: split it',
}

type Parts = FilterLimits & { readonly filters: Filters }

export function readsFilterLogs(item: Call | Settled): item is Call {
  return !isSettled(item) && item.method === 'eth_getFilterLogs'
}

/** Turns each eth_getFilterLogs of one body into the eth_getLogs of its criteria. So they share its head and its limits. */
export function createLogCallMaker({
  filters,
  ...limits
}: Omit<Parts, 'bound'>): (call: Call) => Promise<Call | Settled> {
  let characters = 0
  return async (call) => {
    if (call.notification) return {}
    try {
      const params = [await filters.criteria(call.params, limits)]
      if (characters > CRITERIA_CHARACTERS_MAX) return failure(call, TOO_LARGE)
      const requestText = `{"jsonrpc":"2.0","id":${call.idText},"method":"eth_getLogs","params":${JSON.stringify(params)}}`
      characters += requestText.length
      return { ...call, method: 'eth_getLogs', params, requestText, where: 'replica', repeatable: true }
    } catch (thrown) {
      if (thrown instanceof RpcFailure) return failure(call, thrown.error)
      throw thrown
    }
  }
}

/** Any other call about a filter. */
export async function settleFilterCall(call: Call, { filters, ...limits }: Parts): Promise<Settled> {
  const { method, params, idText } = call
  const success = (result: string): Settled => (call.notification ? {} : { json: resultText(idText, result) })
  try {
    switch (method) {
      case 'eth_getFilterChanges': {
        const { json, sent } = await filters.changes(params, limits)
        return { ...success(json), sent }
      }
      case 'eth_uninstallFilter':
        return success(String(await filters.end(params, limits)))
      default:
        return success(JSON.stringify(await filters.make(method, params, limits)))
    }
  } catch (thrown) {
    if (thrown instanceof RpcFailure) return failure(call, thrown.error)
    throw thrown
  }
}
