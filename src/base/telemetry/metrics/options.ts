/** Options of a process that has no other HTTP port for its metrics. */
import { vhostOptions } from '#base/io/net/ports.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'

export const metricsOptions = {
  metricsHost: {
    flag: 'metrics-host',
    type: 'text',
    default: '127.0.0.1',
    value: 'host',
    group: 'Telemetry',
    help: 'Listen address for /live and /metrics',
  },
  metricsPort: {
    flag: 'metrics-port',
    type: 'integer',
    min: 0,
    max: 65_535,
    value: 'port',
    group: 'Telemetry',
    help: 'Port for /live and /metrics; 0 picks a free port (default: disabled)',
  },
  ...vhostOptions,
} as const satisfies OptionTable

export type MetricsOptions = OptionValues<typeof metricsOptions>
