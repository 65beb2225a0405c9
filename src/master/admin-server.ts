/**
 * The master's HTTP admin server. `/live`, `/ready` and `/metrics` are public. At `/maintenance`, operators
 * take the master's node out of service, for example to restart it, and at `/findings/clear` they end the
 * cluster's findings. They must prove that they know the cluster secret, if there is one.
 */
import { createRequestGuard } from '#cluster/net/admin-auth.ts'
import { type HttpHandler, type HttpRequest, type HttpResponse, plain } from '#base/io/net/http.ts'
import type { Random } from '#base/io/random.ts'
import type { RenderMetrics } from '#base/io/meter.ts'
import { metricsResponse } from '#base/telemetry/metrics/endpoints.ts'
import type { FindingSets } from '#cluster/link/findings/sync.ts'
import { clearFindings } from './forwarding/stored-findings.ts'
import type { Maintenance } from './maintenance/maintenance.ts'
import { handleMaintenanceRequest, handleReadyRequest } from './maintenance/maintenance-endpoint.ts'

export const CLEAR_FINDINGS_PATH = '/findings/clear'

export interface AdminServerDeps {
  readonly random: Random
  readonly renderMetrics: RenderMetrics
  /** Returns the master's maintenance state, or undefined if there is no master yet. */
  readonly maintenance: () => Maintenance | undefined
  /** Returns the master's copies of the findings, or undefined if it has not read them yet. */
  readonly findings?: () => FindingSets | undefined
}

/**
 * Creates the HTTP handler of the master's admin server.
 *
 * @param secret the cluster secret, or undefined if the server listens only locally
 */
export function createAdminHandler(secret: string | undefined, deps: AdminServerDeps): HttpHandler {
  const guard = createRequestGuard(secret, deps.random)
  return async (request) => {
    if (request.method !== 'POST' && request.method !== 'GET') return plain(405, 'use GET')

    const response = handlePublic(request, deps) ?? guard(request)
    if (response !== undefined) return response
    if (request.target === CLEAR_FINDINGS_PATH) return handleClearRequest(request, deps.findings?.())
    return handleMaintenanceRequest(request, deps.maintenance()) ?? NOT_FOUND
  }
}

/** Responds to a request for a public path. Returns undefined for any other request. */
function handlePublic(
  { method, target }: HttpRequest,
  deps: AdminServerDeps,
): HttpResponse | Promise<HttpResponse> | undefined {
  const path = method === 'GET' ? target.split('?')[0] : undefined
  if (path === '/live') return plain(200, 'live')
  if (path === '/ready') return handleReadyRequest(deps.maintenance())
  return path === '/metrics' ? metricsResponse(deps.renderMetrics) : undefined
}

/** Ends all findings, and responds with their number. */
function handleClearRequest(
  { method, headers }: HttpRequest,
  findings: FindingSets | undefined,
): HttpResponse {
  // Require JSON as a protection against CSRF, because a web page cannot send this content type.
  if (method !== 'POST' || !headers['content-type']?.startsWith('application/json'))
    return plain(415, 'use POST with the content type application/json')
  if (findings === undefined) return plain(409, 'this master is starting: try again')
  return plain(200, String(clearFindings(findings)))
}

const NOT_FOUND = plain(
  404,
  'not found: this port serves GET /live, /ready, /metrics and /maintenance. Send JSON-RPC to a gateway',
)
