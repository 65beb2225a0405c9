/** HTTP endpoints of the feed host for operators: /live and /metrics. */
import type { HttpHandler } from '#base/io/net/http.ts'
import type { RenderMetrics, ScrapableMeter } from '#base/io/meter.ts'
import { createMetricsHandler } from '#base/telemetry/metrics/endpoints.ts'
import type { SegmentedLog } from '#base/io/record-log/segmented-log.ts'

/**
 * Creates the handler for /live and /metrics. The log's first and next positions, its size and the number of
 * its segment files are sampled at each scrape.
 */
export function createFeedHostEndpoints(log: SegmentedLog, meter: ScrapableMeter): HttpHandler {
  const first = meter.gauge('drover_feed_host_first_position', 'Oldest retained position.')
  const next = meter.gauge('drover_feed_host_next_position', 'Next append position.')
  const bytes = meter.gauge('drover_feed_host_log_size_bytes', 'Log size, across all segments.')
  const segments = meter.gauge('drover_feed_host_segments', 'Log segments.')

  const metrics: RenderMetrics = () => {
    const all = log.segments()
    first.set(log.bounds().first)
    next.set(log.bounds().next)
    bytes.set(all.reduce((sum, segment) => sum + segment.bytes, 0))
    segments.set(all.length)
    return meter.render()
  }
  return createMetricsHandler(metrics)
}
