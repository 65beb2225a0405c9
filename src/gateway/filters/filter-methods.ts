/**
 * JSON-RPC handlers for the polling filter methods: maps each call to `Filters` and builds its response
 * object. A *body* is the content of one request, which is a single call or a batch. Its *items* are calls,
 * or are `Settled` if they already have their response.
 */
import type { MemoryGuard } from '#base/io/memory-guard.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { CODE, resultText, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { type Call, failure, isSettled, ownCall, type Settled } from '#gateway/calls/calls.ts'
import type { FilterLimits, FilterService, Poll } from './filters.ts'

const TOO_LARGE = {
  code: CODE.tooLarge,
  message: 'batch too large: the criteria of its filters exceed --max-request-size',
}

/** The size of the changes that one body may hold even while memory is low. */
const ALWAYS_HELD_BYTES = 16 * 1024 * 1024
const TOO_MANY_CHANGES = { code: CODE.tooLarge, message: 'response too large' }

const NOT_FOUND = { code: CODE.server, message: 'filter not found' }

/** The method that installs each kind of filter. */
const INSTALLED_BY = {
  logs: 'eth_newFilter',
  blocks: 'eth_newBlockFilter',
  transactions: 'eth_newPendingTransactionFilter',
}

type Deps = FilterLimits & { readonly filters: FilterService }

export function readsFilterLogs(item: Call | Settled): item is Call {
  return !isSettled(item) && item.method === 'eth_getFilterLogs'
}

/**
 * Returns a function that rewrites each `eth_getFilterLogs` of one body as an `eth_getLogs` with the filter's
 * criteria, so that these calls share the body's head and limits. Call it with every item, in order.
 *
 * @param bodyBytesMax the size of the rewritten calls after which further ones are rejected with -32003
 */
export function createFilterLogsRewriter(
  { filters, ...limits }: Omit<Deps, 'bound'>,
  bodyBytesMax: number,
): (item: Call | Settled) => Promise<Call | Settled> {
  let characters = 0
  const uninstalled = new Set<string | undefined>()

  return async (call) => {
    if (!isSettled(call) && call.method === 'eth_uninstallFilter') uninstalled.add(filterIdOf(call))
    if (!readsFilterLogs(call)) return call
    if (call.notification) return {}

    const id = filterIdOf(call)
    if (id !== undefined && uninstalled.has(id)) return failure(call, NOT_FOUND)

    try {
      const params = [await filters.criteria(call.params, limits)]
      if (characters > bodyBytesMax) return failure(call, TOO_LARGE)

      const rewritten = ownCall('eth_getLogs', params, call.idText)
      characters += rewritten.requestText.length
      return rewritten
    } catch (error) {
      if (error instanceof RpcFailure) return failure(call, error.error)
      throw error
    }
  }
}

/**
 * Returns the handler for the calls of one body that install, poll or uninstall a filter. Their responses
 * stay in memory until the last one is ready, and a filter counts its changes as delivered only when they are
 * sent. Call the handler with one call at a time.
 *
 * @param room.bytesMax the size of the changes after which further polls are rejected with -32003
 */
export function createFilterCallHandler(
  deps: Deps,
  isDenied: (method: string) => boolean,
  room: { readonly bytesMax: number } & Pick<MemoryGuard, 'isLowOnMemory'>,
): (call: Call) => Promise<Settled> {
  const { filters, ...limits } = deps
  /**
   * The last poll of each filter in this body. A further poll of the same filter continues where that one
   * ended.
   */
  const polls = new Map<string | undefined, Poll>()
  let bytes = 0

  const poll = async (call: Call): Promise<Settled> => {
    if (bytes > room.bytesMax) return failure(call, TOO_MANY_CHANGES)
    if (bytes > ALWAYS_HELD_BYTES && room.isLowOnMemory()) return failure(call, retryError('low_memory'))

    const id = filterIdOf(call)
    const changes = await filters.changes(call.params, limits, polls.get(id))

    // Hide the filter from a caller that may not install its kind, because another caller may have installed it.
    if (isDenied(INSTALLED_BY[changes.end.kind])) return failure(call, NOT_FOUND)

    polls.set(id, changes)
    bytes += changes.json.length
    return { ...success(call, changes.json), sent: changes.sent }
  }

  return async (call) => {
    const { method, params } = call
    try {
      if (method === 'eth_getFilterChanges') return await poll(call)
      if (method === 'eth_uninstallFilter')
        return success(call, String(await filters.uninstall(params, limits)))
      return success(call, JSON.stringify(await filters.install(method, params, limits)))
    } catch (error) {
      if (error instanceof RpcFailure) return failure(call, error.error)
      throw error
    }
  }
}

/** Returns the id in a call on an existing filter, or undefined if its parameters are invalid. */
export function filterIdOf({ params }: Pick<Call, 'params'>): string | undefined {
  return Array.isArray(params) && params.length === 1 && typeof params[0] === 'string' ? params[0] : undefined
}

function success({ notification, idText }: Call, result: string): Settled {
  return notification ? {} : { json: resultText(idText, result) }
}
