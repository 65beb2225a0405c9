/**
 * The HTTP pages of the dashboard: the files of the page, its document once (`/status.json`) and as a stream
 * (`/stream`), and orders in a dev cluster. A request for another host name is refused. Otherwise a page of
 * another site could read this one through a name that it points to this machine.
 */
import { messageOf } from '#lib/fault.ts'
import type { HttpHandler, HttpRequest, HttpResponse } from '#io/net/http.ts'
import type { ClusterStatus } from '#dashboard/contract.ts'
import type { Login } from './login.ts'
import { type DevControl, isFromOwnPage, orderIn } from './orders.ts'
import type { DocumentStream } from './stream.ts'

export interface PageFile {
  readonly type: string
  readonly body: Uint8Array
}

export interface PageParts {
  /** By path: `/`, `/page.js`. */
  readonly files: ReadonlyMap<string, PageFile>
  readonly document: () => ClusterStatus
  readonly stream: DocumentStream
  /** Undefined outside of a dev cluster. */
  readonly dev: () => DevControl | undefined
  /** Undefined if everybody who reaches the page may read it. */
  readonly login: Login | undefined
}

const LOOPBACK_HOST = /^(127\.0\.0\.1|localhost|\[::1\])(:\d+)?$/

export function createPageHandler(parts: PageParts): HttpHandler {
  return (request) => {
    const stop = parts.login === undefined ? notLocal(request) : parts.login(request)
    if (stop !== undefined) return { ...stop, headers: { ...HEADERS, ...stop.headers } }
    const path = request.target.split('?')[0] ?? ''
    const dev = parts.dev()
    if (path === '/orders' && dev !== undefined) return takeOrder(request, dev)
    if (request.method !== 'GET' && request.method !== 'HEAD') return text(405, 'method not allowed')
    const file = parts.files.get(path)
    if (file !== undefined) return answer(200, file.type, file.body)
    if (path === '/status.json') return answer(200, 'application/json', JSON.stringify(parts.document()))
    if (path === '/live') return text(200, 'live')
    if (path !== '/stream') return text(404, 'not found')
    const body = parts.stream.open()
    return body === undefined ? text(503, 'too many pages are open') : answer(200, 'text/event-stream', body)
  }
}

function notLocal({ headers }: HttpRequest): HttpResponse | undefined {
  if (LOOPBACK_HOST.test(headers['host'] ?? '')) return undefined
  return text(403, 'this page answers on loopback only: a proxy before it must send Host: 127.0.0.1')
}

async function takeOrder(request: HttpRequest, dev: DevControl): Promise<HttpResponse> {
  if (request.method !== 'POST') return text(405, 'method not allowed')
  if (!isFromOwnPage(request)) return text(403, 'orders come from the page itself')
  const order = orderIn(request.body, dev.offers)
  if (order === undefined) return text(400, 'this order is not offered')
  try {
    await dev.carryOut(order)
    return answer(204, 'text/plain', '')
  } catch (thrown) {
    return text(409, messageOf(thrown))
  }
}

function text(status: number, body: string): HttpResponse {
  return answer(status, 'text/plain; charset=utf-8', body)
}

function answer(status: number, type: string, body: HttpResponse['body']): HttpResponse {
  return { status, headers: { ...HEADERS, 'content-type': type }, body }
}

const HEADERS = {
  'cache-control': 'no-store',
  'content-security-policy': "default-src 'self'; frame-ancestors 'none'",
  'x-content-type-options': 'nosniff',
}
