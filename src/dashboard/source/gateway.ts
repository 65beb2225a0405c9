/**
 * Follows a gateway's `/status`: fetches it once over HTTP, then receives updates over a WebSocket. The cycle
 * repeats when the socket closes, so a gateway behind a proxy without WebSocket support is polled.
 */
import { decodeUtf8Lossy } from '#lib/utf8-lossy.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { HttpClient } from '#io/net/http.ts'
import type { WebSocketClient } from '#io/net/web-socket.ts'
import { type GatewayReport, isGatewayReport } from '#dashboard/gateway-report.ts'

const RETRY_MS = 500
/** Timeout for fetching a member's status or metrics. */
const SCRAPE_TIMEOUT_MS = 2_000
/** Largest status or metrics response that is read. */
const SCRAPE_BYTES_MAX = 32 * 1024 * 1024

export interface GatewaySource {
  readonly http: HttpClient
  readonly log: Logger
  readonly webSocket: WebSocketClient
  readonly clock: Clock
  readonly onStatus: (report: GatewayReport) => void
  readonly onLost: () => void
}

export async function followGateway(url: string, source: GatewaySource, signal: AbortSignal): Promise<void> {
  let lastError = ''
  while (!signal.aborted) {
    try {
      source.onStatus(parseReport(await getText(`${url}/status`, source, signal), url))
      lastError = ''
      if (await listen(url, source, signal)) continue
    } catch (error) {
      if (!(error instanceof Fault) || signal.aborted) throw error
      source.onLost()
      if (lastError === '') source.log.warn('cannot read gateway status; retrying', { error: error.message })
      lastError = error.message
    }
    await source.clock.sleep(RETRY_MS, signal)
  }
}

/**
 * Receives status updates until the socket is rejected, closes or times out.
 *
 * @returns true if the socket stayed open for longer than the retry delay
 * @throws Fault dashboard/bad-endpoint
 */
async function listen(url: string, source: GatewaySource, signal: AbortSignal): Promise<boolean> {
  const { clock } = source
  const socket = await source.webSocket
    .connect(`${url.replace(/^http/, 'ws')}/status`, {
      timeoutMs: RETRY_MS,
      messageBytesMax: SCRAPE_BYTES_MAX,
    })
    .catch((error: unknown) => {
      if (!(error instanceof Fault)) throw error
    })
  if (socket === undefined) return false
  const openedMs = clock.nowMs()
  const ended = Promise.withResolvers<void>()
  const end = (): void => ended.resolve()
  let silence = clock.after(SCRAPE_TIMEOUT_MS, end)
  signal.addEventListener('abort', end)
  socket.onLost(end)
  socket.onMessage((text) => {
    silence.cancel()
    silence = clock.after(SCRAPE_TIMEOUT_MS, end)
    try {
      source.onStatus(parseReport(text, url))
    } catch (error) {
      ended.reject(error)
    }
  })
  try {
    if (!signal.aborted) await ended.promise
    return clock.nowMs() - openedMs > RETRY_MS
  } finally {
    signal.removeEventListener('abort', end)
    silence.cancel()
    socket.close()
  }
}

/**
 * Fetches a URL and returns its body as text.
 *
 * @throws Fault net/*, dashboard/bad-endpoint
 */
export async function getText(
  url: string,
  { http, timeoutMs = SCRAPE_TIMEOUT_MS }: { readonly http: HttpClient; readonly timeoutMs?: number },
  signal: AbortSignal,
): Promise<string> {
  const { status, body } = await http.request(url, {
    method: 'GET',
    signal,
    timeoutMs,
    responseBytesMax: SCRAPE_BYTES_MAX,
  })
  if (status !== 200)
    throw new Fault(
      'dashboard/bad-endpoint',
      `${url} returned HTTP ${status}: check the address, and use the --admin-port if the gateway has one`,
    )
  return decodeUtf8Lossy(body)
}

function parseReport(text: string, url: string): GatewayReport {
  let report: unknown
  try {
    report = JSON.parse(text)
  } catch (error) {
    throw new Fault(
      'dashboard/bad-endpoint',
      `${url}/status is not JSON: ${messageOf(error)}. Check that the address is a gateway`,
    )
  }
  if (isGatewayReport(report)) return report
  throw new Fault(
    'dashboard/bad-endpoint',
    `${url}/status is not from a gateway of this release: check the address, or upgrade the gateway`,
  )
}
