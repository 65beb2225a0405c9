/**
 * The request-response protocol of the `state` service, for bulk transfers in the background. It carries one
 * request at a time and shares the address of a member's link.
 *
 * A response is a zero byte followed by the result, or a one followed by the reason for a rejection.
 */
import { releaseIfLong, utf8 } from '#lib/bytes.ts'
import { decodeUtf8Lossy } from '#lib/utf8-lossy.ts'
import { Fault } from '#lib/fault.ts'
import type { Connection, Transport } from '#io/net/transport.ts'
import { STATE_VERSIONS } from './versions.ts'
import { initiateHandshake, type HandshakeDeps } from './handshake.ts'
import type { ServiceRequest } from './handshake-machine.ts'

const [RESULT, REJECTION] = [0, 1]
/** Timeout of one request, after which the connection is closed. */
export const REQUEST_TIMEOUT_MS = 30_000
/** Largest request, which may contain a whole block. */
const REQUEST_BYTES_MAX = 16 << 20

/**
 * Sends a request and returns its result, which the caller owns. One call at a time. A Fault in the server
 * reaches the caller as net/request-rejected.
 */
export type Exchange = (request: Uint8Array) => Promise<Uint8Array>

/**
 * Connects to a member and performs the handshake. The connection lasts until the signal is aborted or a
 * request times out.
 *
 * @throws Fault handshake/*, net/unreachable, net/timeout, net/lost. The returned function can throw these too.
 */
export async function openExchange(
  { address, ...call }: Omit<ServiceRequest, 'service' | 'versions'> & { readonly address: string },
  deps: HandshakeDeps & { readonly transport: Transport },
  signal: AbortSignal,
): Promise<Exchange> {
  const connection = await deps.transport.connect(address, { timeoutMs: REQUEST_TIMEOUT_MS })
  let pending: PromiseWithResolvers<Uint8Array> | undefined
  let ended: Fault | undefined
  const end = (code: string, reason: string): void => {
    ended ??= new Fault(code, `${address} ${reason}`, { address })
    pending?.reject(ended)
    connection.close()
  }
  const lose = (): void => end('net/lost', 'is no longer connected')
  if (signal.aborted) lose()
  else signal.addEventListener('abort', lose, { once: true })
  const take = (): void => {
    connection.onMessage((response) => pending?.resolve(response))
    connection.onLost(lose)
  }
  await initiateHandshake(
    connection,
    { service: 'state', ...call, versions: STATE_VERSIONS },
    { ...deps, take },
  )
  return async (request) => {
    if (ended !== undefined) throw ended
    pending = Promise.withResolvers()
    const timer = deps.clock.after(REQUEST_TIMEOUT_MS, () => end('net/timeout', 'did not respond in time'))
    connection.send(request)
    const response = await pending.promise.finally(() => timer.cancel())
    if (response[0] === RESULT) return response.subarray(1)
    throw new Fault(
      'net/request-rejected',
      `${address} rejected the request: ${decodeUtf8Lossy(response.subarray(1))}`,
      { address },
    )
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
      connection.send(Uint8Array.of(REJECTION), utf8(error.message))
    }
    isBusy = false
  }
  connection.onMessage((request) => void respond(request), undefined, REQUEST_BYTES_MAX)
}
