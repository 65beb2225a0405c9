/** Options of `drover gateway`. */
import { memoryOptions } from '#io/memory-guard.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import { gateOptions } from '#rpc/gate.ts'

export const gatewayOptions = {
  id: {
    flag: 'id',
    type: 'text',
    default: 'gateway-1',
    value: 'name',
    group: 'Cluster',
    help: 'Name of this gateway in logs and gossip',
  },
  host: {
    flag: 'host',
    type: 'text',
    default: '127.0.0.1',
    value: 'host',
    group: 'JSON-RPC',
    help: 'Listen address for HTTP and WebSocket',
  },
  port: {
    flag: 'port',
    type: 'integer',
    default: '8545',
    min: 0,
    max: 65_535,
    value: 'port',
    group: 'JSON-RPC',
    help: 'Listen port; 0 picks a free port',
  },
  replicas: {
    flag: 'replicas',
    type: 'list',
    default: '',
    value: 'address,...',
    group: 'Cluster',
    help: 'Link addresses of the replicas: host:port or unix:PATH',
  },
  masters: {
    flag: 'masters',
    type: 'list',
    default: '',
    value: 'address,...',
    group: 'Cluster',
    help: 'Link addresses of the masters, for transactions, pending state and old history',
  },
  membersPath: {
    flag: 'members-file',
    type: 'text',
    value: 'file',
    group: 'Cluster',
    help: 'JSON file that lists `replicas` and `masters`, instead of those options. Reloaded when it changes',
  },
  bodyBytesMax: {
    flag: 'max-request-size',
    type: 'bytes',
    default: '5MiB',
    min: 1_024,
    group: 'Limits',
    help: 'Maximum size of a request body',
    over: 'the request is rejected with HTTP 413',
  },
  requestTimeMaxMs: {
    flag: 'request-timeout',
    type: 'duration',
    default: '30s',
    min: 100,
    max: 300_000,
    group: 'Limits',
    help: 'Timeout of a request',
    over: 'unfinished calls fail with -32002',
  },
  requestsInFlightMax: {
    flag: 'max-in-flight',
    type: 'integer',
    default: '1024',
    min: 1,
    max: 100_000,
    group: 'Limits',
    help: 'Maximum number of concurrent requests. One caller may use 90% of them',
    over: 'further requests are queued',
  },
  requestsQueuedMax: {
    flag: 'max-queued',
    type: 'integer',
    default: '4096',
    min: 0,
    max: 100_000,
    group: 'Limits',
    help: 'Maximum number of queued requests. One caller may use 80% of the queue',
    over: 'requests are rejected with -32005 and HTTP 503',
  },
  ...gateOptions,
  ...memoryOptions,
} as const satisfies OptionTable

export type GatewayOptions = OptionValues<typeof gatewayOptions>
