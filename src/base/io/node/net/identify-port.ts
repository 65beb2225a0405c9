/**
 * Determines which kind of Drover port listens at an address. Every such port responds to a malformed HTTP
 * request with a header that names its kind, so a *probe* sends one.
 */
import net from 'node:net'
import tls from 'node:tls'
import { LINK_PORT_HEADER, parsePortKind, PORT_KIND_HEADER, type PortKind } from '#base/io/net/ports.ts'

/**
 * The request of a probe. Drover's internal ports, which do not serve HTTP, recognise it as HTTP and respond.
 * It is malformed, so that no HTTP server runs a handler for it.
 */
const PROBE = 'GET \0 HTTP/1.1\r\n\r\n'
/**
 * The timeout of a probe. It is short, so that a stalled peer hardly delays a start. A slower server counts
 * as unknown.
 */
const TIMEOUT_MS = 1_000
const RESPONSE_BYTES_MAX = 4_096

export interface IdentifiedPort {
  /** Undefined for an HTTP server that is not Drover. */
  readonly kind: PortKind | undefined
  /** The number of the process's internal port, which the HTTP ports of replicas and masters disclose. */
  readonly linkPort: string | undefined
}

/**
 * Returns the identity of a port, or undefined if the server is unreachable, slow, or neither Drover nor HTTP.
 * With `tryTls`, a server that drops the plaintext probe is probed again over TLS.
 */
export async function identifyPort(
  endpoint: net.NetConnectOpts,
  { tryTls }: { readonly tryTls: boolean },
): Promise<IdentifiedPort | undefined> {
  const signal = AbortSignal.timeout(TIMEOUT_MS)
  let response = await probe(net.connect(endpoint), signal)

  // Accept any certificate, because the probe holds no secret and its result only selects an error message.
  if (tryTls && response !== undefined && !response.startsWith('HTTP/'))
    response = await probe(tls.connect({ ...endpoint, rejectUnauthorized: false }), signal)
  if (!response?.startsWith('HTTP/')) return undefined

  const header = (name: string) => new RegExp(`\r\n${name}: ([\\w-]+)\r\n`).exec(response)?.[1]
  return { kind: parsePortKind(header(PORT_KIND_HEADER)), linkPort: header(LINK_PORT_HEADER) }
}

/** Resolves with the start of the response, or undefined if there was no connection or the time ran out. */
function probe(socket: net.Socket, signal: AbortSignal): Promise<string | undefined> {
  const { promise, resolve } = Promise.withResolvers<string | undefined>()
  let response: string | undefined
  signal.addEventListener('abort', () => resolve(undefined))
  if (signal.aborted) resolve(undefined)

  socket.on('connect', () => {
    response ??= ''
  })
  socket.on('data', (bytes: Buffer) => {
    response = (response ?? '') + bytes.toString('latin1')
    if (response.includes('\r\n\r\n') || response.length > RESPONSE_BYTES_MAX) resolve(response)
  })
  socket.on('error', () => {}) // `close` follows
  socket.on('close', () => resolve(response))

  socket.write(PROBE)
  return promise.finally(() => socket.destroy())
}
