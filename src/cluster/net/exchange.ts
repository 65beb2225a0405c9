/**
 * A request-response protocol between members, which carries one request at a time. Two services use it:
 * `state`, for bulk transfers of state in the background, and `status`, for the members' reports on their
 * health.
 *
 * A response is a zero byte followed by the result, or another byte followed by the reason for a rejection.
 */
import { releaseIfLong, utf8 } from '#base/lib/bytes.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { STATE_VERSIONS } from './versions.ts'
import { dial, type DialDeps, type Target } from './dial.ts'
import { afterNoProgress } from './heartbeat.ts'

/** The first byte of a response. `NO_SOURCE` is a rejection with the code state-sync/no-source. */
const RESULT = 0
const REJECTION = 1
const NO_SOURCE = 2
/** Time in which a response must arrive or make progress, after which the connection is closed. */
export const REQUEST_TIMEOUT_MS = 30_000
/** Largest request, which may contain a whole block. */
const REQUEST_BYTES_MAX = 16 << 20

/**
 * Sends a request and returns its result, which the caller owns. One call at a time. A Fault in the server
 * reaches the caller as net/request-rejected, except that state-sync/no-source keeps its code.
 */
export type Exchange = (request: Uint8Array) => Promise<Uint8Array>

/**
 * Connects to a member and performs the handshake. The connection lasts until the signal is aborted or a
 * request times out.
 *
 * @throws Fault handshake/*, net/unreachable, net/timeout, net/lost. The returned function can throw these too.
 */
export async function openExchange(
  target: Omit<Target, 'service' | 'versions'> & Partial<Target>,
  deps: DialDeps,
  signal: AbortSignal,
): Promise<Exchange> {
  const { address } = target
  let pending: PromiseWithResolvers<Uint8Array> | undefined
  let ended: Fault | undefined
  const end = (code: FaultCode, reason: string): void => {
    ended ??= new Fault(code, `${address} ${reason}`, { address })
    pending?.reject(ended)
  }

  const take = (opened: Connection): Connection => {
    opened.onMessage((response) => pending?.resolve(response))
    opened.onLost((cause) => end('net/lost', `is no longer connected${cause ? `: ${messageOf(cause)}` : ''}`))
    return opened
  }

  const call = { service: 'state', versions: STATE_VERSIONS, ...target } as const
  const connection = await dial(call, { ...deps, take }, signal)

  return async (request) => {
    if (ended !== undefined) throw ended

    pending = Promise.withResolvers()
    const timer = afterNoProgress(connection, { clock: deps.clock, delayMs: REQUEST_TIMEOUT_MS }, () => {
      end('net/timeout', 'did not respond in time')
      connection.close('dropQueued')
    })
    connection.send(request)
    const response = await pending.promise.finally(() => timer.cancel())

    if (response[0] === RESULT) return response.subarray(1)
    const message = `${address} rejected the request: ${decodeUtf8Lossy(response.subarray(1))}`
    if (response[0] === NO_SOURCE) throw new Fault('state-sync/no-source', message, { address })
    throw new Fault('net/request-rejected', message, { address })
  }
}

/**
 * Serves requests on a connection that has completed the handshake. A caller that sends a request before it
 * has read the previous response is disconnected.
 */
export function serveExchange(connection: Connection, handler: Exchange): void {
  let isBusy = false
  const respond = async (request: Uint8Array): Promise<void> => {
    if (isBusy || connection.queuedBytes() > REQUEST_BYTES_MAX) return connection.close()

    isBusy = true
    try {
      const result = await handler(request)
      connection.send(Uint8Array.of(RESULT), result)
      void connection.drained().then(() => releaseIfLong(result))
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      const kind = error.code === 'state-sync/no-source' ? NO_SOURCE : REJECTION
      connection.send(Uint8Array.of(kind), utf8(error.message))
    }
    isBusy = false
  }
  connection.onMessage((request) => void respond(request), undefined, REQUEST_BYTES_MAX)
}
