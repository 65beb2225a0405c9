/**
 * Tracks the JSON-RPC calls in flight to one node: assigns ids, limits concurrency and enforces a
 * timeout per call. Responses may arrive in any order, and one that arrives after its timeout is ignored.
 */
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { afterGrace } from '#base/io/pauses.ts'
import { CALLS_IN_FLIGHT_MAX, CALLS_QUEUED_MAX } from '#master/client-limits.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import { classifyError } from '#ethereum/rpc/dialect/client-errors.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import type { ResponsePacer } from './response-pacer.ts'

export interface RpcError {
  readonly code: number
  readonly message: string
  readonly data?: unknown
}

export type RpcOutcome =
  | {
      readonly result: unknown
      /**
       * A copy of `result` in which `JSON.stringify` keeps all digits. It is set if parsing has rounded a
       * large integer.
       */
      readonly exact?: unknown
    }
  | { readonly error: RpcError }

/** Sends calls to a node, over one connection or a pool. */
export interface Requester {
  request(method: string, params: readonly unknown[]): Promise<RpcOutcome>
}

/** `unparsed` lets a large result be an `UnparsedResponse`, so that another thread can parse it. */
export type ResultForm = 'unparsed'

export interface CallTracker {
  /**
   * Sends a call and resolves with its result or JSON-RPC error.
   *
   * @param options.batchCalls if set, the call is sent in a batch of this size, to test the node's limit on batches.
   * The batch is padded with notifications, which get no response.
   * @throws Fault master/client-timeout, master/client-busy, or the error from `send` or `failAll`
   */
  request(
    method: string,
    params: readonly unknown[],
    options?: { readonly batchCalls?: number; readonly form?: ResultForm | undefined },
  ): Promise<RpcOutcome>
  /** Returns whether the call with this ID is in flight, and accepts an unparsed result. */
  wantsUnparsed(id: number): boolean
  /** Handles one raw response. Pass `id` if the transport knows which call it belongs to. */
  receive(text: string, id?: number): void
  /** Like `receive`, for a response that is already parsed. */
  accept(response: unknown, id?: number): void
  /** Fails every call in flight. */
  failAll(fault: unknown): void
}

interface Pending {
  readonly form: ResultForm | undefined
  settle(outcome: RpcOutcome): void
  fail(fault: unknown): void
}

export interface CallLimits {
  readonly timeoutMs: number
  /**
   * Spaces out the parsing of large responses, for all trackers that share it, so that the thread stays
   * responsive. Without one, each response is parsed on arrival.
   */
  readonly pacer?: ResponsePacer | undefined
}

/** Creates the tracker of one connection. It transmits each call with `send`. */
export function createCallTracker(
  { timeoutMs, pacer }: CallLimits,
  clock: Clock,
  send: (text: string, id: number) => Promise<void>,
): CallTracker {
  const pending = new Map<number, Pending>()
  const semaphore = new Semaphore(CALLS_IN_FLIGHT_MAX)
  let lastId = 0
  let failed = new AbortController()

  /** Completes the call that a response belongs to, unless that call has already ended. */
  const settle = (text: string, id: number | undefined, response = parseMessage(text)): void => {
    const pendingCall = pending.get(id ?? response?.id ?? 0)
    if (pendingCall === undefined) return

    if (response === undefined) {
      pendingCall.fail(
        new Fault('master/client-bad-response', `invalid JSON-RPC response from node: ${text.slice(0, 200)}`),
      )
      return
    }

    // Test the error's value and not its presence, because some proxies send `"error":null` alongside a result.
    if (response.error) pendingCall.settle({ error: response.error })
    else pendingCall.settle({ result: response.result, ...exactResult(text) })
  }

  return {
    async request(method, params, { batchCalls, form } = {}) {
      if (semaphore.waiting >= CALLS_QUEUED_MAX)
        throw new Fault('master/client-busy', `${CALLS_QUEUED_MAX} calls are already queued for the node`)
      await semaphore.acquire()

      // Register the call, and start its timeout.
      const id = ++lastId
      const { promise, resolve, reject } = Promise.withResolvers<RpcOutcome>()
      pending.set(id, { form, settle: resolve, fail: reject })
      const onTimeout = (): void =>
        reject(
          new Fault('master/client-timeout', `the node did not respond to ${method} within ${timeoutMs} ms`, {
            method,
          }),
        )
      const timer = afterGrace(clock, timeoutMs, onTimeout)

      const call = { jsonrpc: '2.0', id, method, params }
      const body = batchCalls ? [call, ...Array(batchCalls - 1).fill({ jsonrpc: '2.0', method })] : call
      send(JSON.stringify(body), id).catch(reject)

      try {
        return await promise
      } finally {
        timer.cancel()
        pending.delete(id)
        semaphore.release()
      }
    },

    wantsUnparsed: (id) => pending.get(id)?.form === 'unparsed',

    receive(text, id) {
      if (pacer === undefined) settle(text, id)
      else pacer(text.length, () => settle(text, id), failed.signal)
    },

    accept: (response, id) => settle('', id, asMessage(response)),

    failAll(fault) {
      failed.abort()
      failed = new AbortController()
      for (const call of pending.values()) call.fail(fault)
    },
  }
}

/** Creates the fault for a JSON-RPC error: master/client-busy for a rate limit, or else master/client-error. */
export function rejectionFault(method: string, error: RpcError): Fault {
  return new Fault(
    isOverloaded(error) ? 'master/client-busy' : 'master/client-error',
    `the node rejected ${method}: ${error.message}`,
    { method, code: error.code, kind: classifyError(error, method) },
  )
}

/** Returns whether a JSON-RPC error means that the node is overloaded or limits the rate of requests. */
export function isOverloaded(error: RpcError): boolean {
  return classifyError(error) === 'overloaded'
}

export function isTimeout(error: unknown): boolean {
  return faultCode(error) === 'master/client-timeout' || faultCode(error) === 'net/timeout'
}

/** Like `isTimeout`, but also true if the node has aborted the call at a timeout of its own. */
export function isTimeoutOnEitherSide(error: unknown): boolean {
  return isTimeout(error) || (error instanceof Fault && error.detail['kind'] === 'timeout')
}

/** Returns the field `isTimeout` for a failure that this error has caused. */
export function timeoutField(error: unknown): { readonly isTimeout?: true } {
  return isTimeoutOnEitherSide(error) ? { isTimeout: true } : {}
}

/**
 * Reports whether a call failed because of a response over the size limit. Such a response closes a WebSocket
 * and fails every call on it, so on a shared connection it may have been the response to another call.
 */
export function isResponseTooLarge(error: unknown): boolean {
  const cause = faultCode(error) === 'master/client-lost' ? (error as Fault).cause : error
  return faultCode(cause) === 'net/response-too-large'
}

/**
 * Parses an `eth_subscription` notification, or returns undefined for any other message. A substring search
 * is not enough, because a response may quote arbitrary text from a caller.
 *
 * @param charactersMax a longer message is assumed to be a response, which saves parsing it twice
 */
export function parseNotification(
  text: string,
  charactersMax = NOTIFICATION_CHARACTERS_MAX,
): { readonly result: unknown } | undefined {
  if (text.length > charactersMax || !text.includes('"eth_subscription"')) return undefined

  const { method, params } = parseMessage(text) ?? {}
  return method === 'eth_subscription' ? { result: params?.result } : undefined
}

/** The default length limit of a notification. It is enough for one that carries a header or a hash. */
const NOTIFICATION_CHARACTERS_MAX = 16_384

interface Message {
  readonly id?: number
  readonly result?: unknown
  readonly error?: RpcError | null
  readonly method?: unknown
  readonly params?: { readonly subscription?: unknown; readonly result?: unknown } | null
}

/** Parses a response or a notification, or returns undefined if the text is neither. */
export function parseMessage(text: string): Message | undefined {
  try {
    const parsed: unknown = JSON.parse(text)
    return asMessage(Array.isArray(parsed) ? parsed[0] : parsed) // a padded batch has one response
  } catch {
    return undefined // not JSON: the caller reports it if it belongs to a call
  }
}

/**
 * Returns a parsed value as a message, or undefined if it is no object. An error without a text as its message,
 * such as a proxy's bare string, is given one, so that no reader has to check for it.
 */
function asMessage(value: unknown): Message | undefined {
  if (typeof value !== 'object' || value === null) return undefined

  const { error } = value as Message
  if (!error || typeof error.message === 'string') return value

  const code = Number.isInteger(error.code) ? error.code : CODE.internal
  const message = typeof error === 'string' ? error : 'the node has sent an error without a message'
  return { ...value, error: { code, message, ...(error.data === undefined ? {} : { data: error.data }) } }
}

/**
 * The longest response that is parsed again to keep large integers, which is slow. Only chain configs have
 * such integers, and they are far shorter.
 */
const EXACT_CHARACTERS_MAX = 65_536

/**
 * Parses a response again, and keeps the digits of integers above 2^53, such as mainnet's terminal total
 * difficulty. Returns undefined if it has no such integer, or is too long.
 */
function exactResult(text: string): { readonly exact: unknown } | undefined {
  if (text.length > EXACT_CHARACTERS_MAX || !/[:,[]\d{16,}[,}\]]/.test(text)) return undefined

  const { rawJSON } = JSON as unknown as { rawJSON(text: string): unknown }
  const revive = (_: string, value: unknown, { source }: { readonly source: string }): unknown =>
    typeof value === 'number' && !Number.isSafeInteger(value) ? rawJSON(source) : value
  try {
    return { exact: (JSON.parse(text, revive as never) as Message).result }
  } catch {
    return undefined // nested too deeply for a reviver, which recurses, so it is no chain config
  }
}
