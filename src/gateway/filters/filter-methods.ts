/**
 * JSON-RPC handlers for the polling filter methods: maps each call to `Filters` and builds its response
 * object.
 */
import { gatewayLimits } from '#gateway/limits.ts'
import { CODE, resultText, RpcFailure } from '#rpc/errors.ts'
import { type Call, failure, isSettled, type Settled } from '#gateway/forward/calls.ts'
import type { FilterLimits, Filters } from './filters.ts'

/** Total length of the filter criteria in one batch; further calls are rejected with -32003. */
const CRITERIA_CHARACTERS_MAX = 1024 * 1024
const TOO_LARGE = {
  code: CODE.tooLarge,
  message: 'the filters in this batch have too many criteria: split the batch',
}

type Deps = FilterLimits & { readonly filters: Filters }

export function readsFilterLogs(item: Call | Settled): item is Call {
  return !isSettled(item) && item.method === 'eth_getFilterLogs'
}

/**
 * Returns a function that rewrites each `eth_getFilterLogs` of one body as an `eth_getLogs` with the filter's
 * criteria, so that these calls share the body's head and limits.
 */
export function createFilterLogsRewriter({
  filters,
  ...limits
}: Omit<Deps, 'bound'>): (call: Call) => Promise<Call | Settled> {
  let characters = 0
  return async (call) => {
    if (call.notification) return {}
    try {
      const params = [await filters.criteria(call.params, limits)]
      if (characters > CRITERIA_CHARACTERS_MAX) return failure(call, TOO_LARGE)
      const requestText = `{"jsonrpc":"2.0","id":${call.idText},"method":"eth_getLogs","params":${JSON.stringify(params)}}`
      characters += requestText.length
      return { ...call, method: 'eth_getLogs', params, requestText, where: 'replica', repeatable: true }
    } catch (error) {
      if (error instanceof RpcFailure) return failure(call, error.error)
      throw error
    }
  }
}

/**
 * Returns the handler for the other filter calls of one body. Their responses stay in memory until the last
 * one is ready, and a filter's cursor advances only when they are sent.
 */
export function createFilterCallHandler(deps: Deps): (call: Call) => Promise<Settled> {
  const polls = new Map<string, Promise<Settled>>()
  let bytes = 0
  const changes = async (call: Call): Promise<Settled> => {
    const settled = bytes > BODY_BYTES_MAX ? undefined : await handleCall(call, deps)
    if (settled === undefined || bytes > BODY_BYTES_MAX) return failure(call, TOO_MANY_CHANGES)
    bytes += typeof settled.json === 'string' ? settled.json.length : 0
    return settled
  }
  return (call) => {
    if (call.method !== 'eth_getFilterChanges') return handleCall(call, deps)
    const id = JSON.stringify(call.params ?? null)
    const settled =
      polls.get(id)?.then((first) => (first.sent ? { ...success(call, '[]'), sent() {} } : changes(call))) ??
      changes(call)
    polls.set(id, settled)
    return settled
  }
}

const BODY_BYTES_MAX = gatewayLimits.forwardedBytesMax.value
const TOO_MANY_CHANGES = { code: CODE.tooLarge, message: 'response too large' }

function success({ notification, idText }: Call, result: string): Settled {
  return notification ? {} : { json: resultText(idText, result) }
}

async function handleCall(call: Call, { filters, ...limits }: Deps): Promise<Settled> {
  const { method, params } = call
  try {
    switch (method) {
      case 'eth_getFilterChanges': {
        const { json, sent } = await filters.changes(params, limits)
        return { ...success(call, json), sent }
      }
      case 'eth_uninstallFilter':
        return success(call, String(await filters.uninstall(params, limits)))
      default:
        return success(call, JSON.stringify(await filters.install(method, params, limits)))
    }
  } catch (error) {
    if (error instanceof RpcFailure) return failure(call, error.error)
    throw error
  }
}
