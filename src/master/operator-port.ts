/**
 * The master's HTTP admin server. `/live`, `/ready` and `/metrics` are public. `/maintenance` and `/fence`
 * are for operators, who must prove that they know the cluster secret, if there is one.
 */
import { createRequestGuard } from '#net/admin-auth.ts'
import { type HttpHandler, type HttpRequest, type HttpResponse, plain } from '#io/net/http.ts'
import type { Random } from '#io/random.ts'
import type { RenderMetrics } from '#io/meter.ts'
import { metricsResponse } from '#telemetry/metrics/pages.ts'
import type { Maintenance } from './maintenance/maintenance.ts'
import { maintenancePage, readyPage } from './maintenance/maintenance-page.ts'
import { fencePage, type Fencing } from './disputes/fence-page.ts'

export interface OperatorPortParts {
  readonly random: Random
  readonly renderMetrics: RenderMetrics
  readonly maintenance: () => Maintenance | undefined
  readonly fencing: () => Fencing | undefined
}

/**
 * Creates the HTTP handler of the master's admin server.
 *
 * @param secret the cluster secret, or undefined if the server listens only locally
 */
export function createOperatorPort(secret: string | undefined, parts: OperatorPortParts): HttpHandler {
  const guard = createRequestGuard(secret, parts.random)
  return async (request) => {
    if (request.method !== 'POST' && request.method !== 'GET') return plain(405, 'use GET')
    const answer = page(request, parts) ?? guard(request)
    if (answer !== undefined) return answer
    if (request.target === '/fence') return fencePage(request, parts.fencing())
    return maintenancePage(request, parts.maintenance()) ?? NO_PAGE
  }
}

function page(
  { method, target }: HttpRequest,
  parts: OperatorPortParts,
): HttpResponse | Promise<HttpResponse> | undefined {
  const path = method === 'GET' ? target.split('?')[0] : undefined
  if (path === '/live') return plain(200, 'live')
  if (path === '/ready') return readyPage(parts.maintenance())
  return path === '/metrics' ? metricsResponse(parts.renderMetrics) : undefined
}

const NO_PAGE = plain(
  404,
  'not found: this port serves GET /live, /ready, /metrics and /maintenance. Send JSON-RPC to a gateway',
)
