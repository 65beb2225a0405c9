/** The `/metrics` endpoint, and an HTTP handler for processes whose only port is for monitoring. */
import type { RenderMetrics } from '#base/io/meter.ts'
import { type HttpHandler, type HttpResponse, plain } from '#base/io/net/http.ts'

/** Builds the response to `GET /metrics`. */
export async function metricsResponse(render: RenderMetrics): Promise<HttpResponse<string>> {
  return { status: 200, headers: { 'content-type': 'text/plain; version=0.0.4' }, body: await render() }
}

/** Creates a handler that serves `/live` and `/metrics`. */
export function createMetricsHandler(render: RenderMetrics): HttpHandler {
  return ({ method, target }) => {
    if (method !== 'GET' && method !== 'HEAD') return plain(405, 'method not allowed')
    switch (target.split('?')[0]) {
      case '/live':
        return plain(200, 'live')
      case '/metrics':
        return metricsResponse(render)
      default:
        return plain(404, 'not found: this port serves /live and /metrics')
    }
  }
}
