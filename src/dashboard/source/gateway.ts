/**
 * Follows a gateway's `/status`: fetches it once over HTTP, then receives updates over a WebSocket. The cycle
 * repeats when the socket closes, so a gateway behind a proxy without WebSocket support is polled.
 */
import { goText } from '#lib/go-text.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { HttpClient } from '#io/net/http.ts'
import type { WebSocketClient } from '#io/net/web-socket.ts'
import type { GatewayPage } from '#dashboard/gateway-page.ts'

const PAUSE_MS = 500
/** Timeout for fetching a member's status or metrics. */
const SCRAPE_TIMEOUT_MS = 2_000
/** Largest status or metrics response that is read. */
const SCRAPE_BYTES_MAX = 4 * 1024 * 1024

export interface GatewaySource {
  readonly http: HttpClient
  readonly log: Logger
  readonly webSocket: WebSocketClient
  readonly clock: Clock
  readonly told: (page: GatewayPage) => void
  readonly lost: () => void
}

export async function followGateway(url: string, source: GatewaySource, signal: AbortSignal): Promise<void> {
  let told = ''
  while (!signal.aborted) {
    try {
      source.told(pageIn(await getText(`${url}/status`, source.http, signal), url))
      told = ''
      if (await listen(url, source, signal)) continue
    } catch (thrown) {
      if (!(thrown instanceof Fault) || signal.aborted) throw thrown
      source.lost()
      if (told === '') source.log.warn('cannot read gateway status; retrying', { error: thrown.message })
      told = thrown.message
    }
    await source.clock.sleep(PAUSE_MS, signal)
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
      timeoutMs: PAUSE_MS,
      messageBytesMax: SCRAPE_BYTES_MAX,
    })
    .catch((thrown: unknown) => {
      if (!(thrown instanceof Fault)) throw thrown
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
      source.told(pageIn(text, url))
    } catch (thrown) {
      ended.reject(thrown)
    }
  })
  try {
    if (!signal.aborted) await ended.promise
    return clock.nowMs() - openedMs > PAUSE_MS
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
export async function getText(url: string, http: HttpClient, signal: AbortSignal): Promise<string> {
  const { status, body } = await http.request(url, {
    ...{ method: 'GET', signal, timeoutMs: SCRAPE_TIMEOUT_MS },
    responseBytesMax: SCRAPE_BYTES_MAX,
  })
  if (status !== 200)
    throw new Fault(
      'dashboard/bad-endpoint',
      `${url} returned HTTP ${status}: check the address, and use the --admin-port if the gateway has one`,
    )
  return goText(body)
}

function pageIn(text: string, url: string): GatewayPage {
  let page: Partial<GatewayPage> | null = null
  try {
    page = JSON.parse(text) as Partial<GatewayPage> | null
  } catch (thrown) {
    throw new Fault(
      'dashboard/bad-endpoint',
      `${url}/status is not JSON: ${messageOf(thrown)}. Check that the address is a gateway`,
    )
  }
  const lists = [page?.heads, page?.replicas, page?.masters]
  if (lists.every((list) => Array.isArray(list))) return page as GatewayPage
  throw new Fault(
    'dashboard/bad-endpoint',
    `${url}/status is not from a gateway of this release: check the address, or upgrade the gateway`,
  )
}
