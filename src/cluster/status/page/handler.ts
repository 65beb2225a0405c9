/**
 * The dashboard's HTTP endpoints: its static files, the status document (`/status.json`), a stream of that
 * document (`/stream`), and commands for a dev cluster (`/commands`).
 */
import { messageOf } from '#base/lib/fault.ts'
import type { HttpHandler, HttpRequest, HttpResponse } from '#base/io/net/http.ts'
import type { ClusterStatus } from '#cluster/status/contract.ts'
import type { Login } from './login.ts'
import { type DevControl, isSameOrigin, parseCommand } from './dev-commands.ts'
import type { DocumentStream } from './stream.ts'

export interface PageFile {
  readonly type: string
  readonly body: Uint8Array
}

export interface PageDeps {
  /** Static files by path, such as `/` and `/page.js`. */
  readonly files: ReadonlyMap<string, PageFile>
  readonly document: () => ClusterStatus
  readonly stream: DocumentStream
  /** Undefined outside of a dev cluster. */
  readonly dev: () => DevControl | undefined
  /** Undefined if the dashboard requires no authentication. */
  readonly login: Login | undefined
}

/** Creates the handler that authenticates each request and routes it by its path. */
export function createPageHandler(deps: PageDeps): HttpHandler {
  return (request) => {
    const rejection = deps.login?.(request)
    if (rejection !== undefined) return { ...rejection, headers: { ...HEADERS, ...rejection.headers } }

    const path = request.target.split('?')[0] ?? ''
    const dev = deps.dev()
    if (path === '/commands' && dev !== undefined) return handleCommand(request, dev)
    if (request.method !== 'GET' && request.method !== 'HEAD') return text(405, 'method not allowed')

    const file = deps.files.get(path)
    if (file !== undefined) return respond(200, file.type, file.body)
    if (path === '/status.json') return respond(200, 'application/json', JSON.stringify(deps.document()))
    if (path === '/live') return text(200, 'live')
    if (path !== '/stream') return text(404, 'not found')

    const body = deps.stream.open()
    if (body === undefined) return text(503, 'too many dashboard pages are open')
    return respond(200, 'text/event-stream', body)
  }
}

async function handleCommand(request: HttpRequest, dev: DevControl): Promise<HttpResponse> {
  if (request.method !== 'POST') return text(405, 'method not allowed')
  if (!isSameOrigin(request)) return text(403, 'commands must come from the dashboard page')

  const command = parseCommand(request.body, dev.capabilities)
  if (command === undefined) return text(400, 'unknown or unavailable command')

  try {
    await dev.execute(command)
    return respond(204, 'text/plain', '')
  } catch (error) {
    return text(409, messageOf(error))
  }
}

function text(status: number, body: string): HttpResponse {
  return respond(status, 'text/plain; charset=utf-8', body)
}

function respond(status: number, type: string, body: HttpResponse['body']): HttpResponse {
  return { status, headers: { ...HEADERS, 'content-type': type }, body }
}

const HEADERS = {
  'cache-control': 'no-store',
  'content-security-policy': "default-src 'self'; frame-ancestors 'none'",
  'x-content-type-options': 'nosniff',
}
