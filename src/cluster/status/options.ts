/** Options of `drover dashboard` and `drover status --watch`. */
import { vhostOptions } from '#base/io/net/ports.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'

/** The cluster to follow. */
export const clusterOptions = {
  gatewayUrl: {
    flag: 'gateway',
    type: 'text',
    address: 'gateway',
    secret: 'url',
    default: 'http://127.0.0.1:8545',
    value: 'url',
    group: 'Cluster',
    help: "Gateway to query for the cluster's status",
  },
} as const satisfies OptionTable

export const dashboardOptions = {
  host: {
    flag: 'host',
    type: 'text',
    default: '127.0.0.1',
    value: 'host',
    group: 'HTTP',
    help: 'Listen address. A non-loopback address requires --https-cert, --https-key and a token',
  },
  port: {
    flag: 'port',
    type: 'integer',
    default: '8700',
    min: 0,
    max: 65_535,
    value: 'port',
    group: 'HTTP',
    help: 'Listen port; 0 picks a free port',
  },
  ...clusterOptions,
  ...vhostOptions,
} as const satisfies OptionTable

export type DashboardOptions = OptionValues<typeof dashboardOptions>
export type ClusterOptions = OptionValues<typeof clusterOptions>
