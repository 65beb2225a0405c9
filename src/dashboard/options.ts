/** Options of `drover dashboard` and `drover status --watch`. */
import type { OptionTable, OptionValues } from '#lib/options.ts'

/** The cluster to follow. */
export const clusterOptions = {
  gatewayUrl: {
    flag: 'gateway',
    type: 'text',
    default: 'http://127.0.0.1:8545',
    value: 'URL',
    help: 'address of the gateway, which names the other members',
  },
  feed: {
    flag: 'feed',
    type: 'text',
    value: 'ADDRESS',
    help: 'the feed, as masters are given it: shows which master publishes, and when',
  },
  clientUrl: {
    flag: 'client',
    type: 'text',
    value: 'URL',
    secret: 'url',
    help: 'the execution client (ipc:PATH, ws://… or http://…): shows when it had each block',
  },
  metrics: {
    flag: 'metrics',
    type: 'list',
    default: '',
    value: 'NAME=URL,…',
    help: 'HTTP addresses of replicas and masters by their names: shows their load and cost',
  },
} as const satisfies OptionTable

export const dashboardOptions = {
  host: {
    flag: 'host',
    type: 'text',
    default: '127.0.0.1',
    help: 'where the page is served; beyond this machine only with --dashboard-cert, --dashboard-key and a token',
  },
  port: { flag: 'port', type: 'integer', default: '8700', min: 0, max: 65_535, help: 'its port (0: any)' },
  ...clusterOptions,
} as const satisfies OptionTable

export type DashboardOptions = OptionValues<typeof dashboardOptions>
export type ClusterOptions = OptionValues<typeof clusterOptions>
