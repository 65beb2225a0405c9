/** The pages of a process whose only HTTP port is for monitoring: /live and /metrics. */
import { type HttpHandler, plain } from '#io/net/http.ts'

/** @param metrics gives Prometheus text */
export function createMetricsPages(metrics: () => string): HttpHandler {
  return ({ method, target }) => {
    if (method !== 'GET' && method !== 'HEAD') return plain(405, 'method not allowed')
    switch (target.split('?')[0]) {
      case '/live':
        return plain(200, 'live')
      case '/metrics':
        return { status: 200, headers: { 'content-type': 'text/plain; version=0.0.4' }, body: metrics() }
      default:
        return plain(404, 'not found: there are /live and /metrics')
    }
  }
}
