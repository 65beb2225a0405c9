/** Options of `drover gateway`. */
import { memoryOptions } from '#io/memory-guard.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import { gateOptions } from '#rpc/gate.ts'

export const gatewayOptions = {
  id: {
    flag: 'id',
    type: 'text',
    default: 'gateway-1',
    value: 'NAME',
    help: 'name of this gateway, for logs',
  },
  host: { flag: 'host', type: 'text', default: '127.0.0.1', help: 'where HTTP listens' },
  port: {
    flag: 'port',
    type: 'integer',
    default: '8545',
    min: 0,
    max: 65_535,
    help: 'port of HTTP (0: any)',
  },
  replicas: {
    flag: 'replicas',
    type: 'list',
    default: '',
    value: 'ADDRESS,…',
    help: 'link addresses of the replicas: host:port or unix:PATH',
  },
  masters: {
    flag: 'masters',
    type: 'list',
    default: '',
    value: 'ADDRESS,…',
    help: 'link addresses of the masters, for transactions, pending and deep history',
  },
  membersPath: {
    flag: 'members-file',
    type: 'text',
    value: 'FILE',
    help: 'JSON file with `replicas` and `masters`, in place of these two options; it is read again when it changes',
  },
  bodyBytesMax: {
    flag: 'max-request-size',
    type: 'bytes',
    default: '5MiB',
    min: 1_024,
    help: 'largest request body',
    over: 'refused with 413',
  },
  requestTimeMaxMs: {
    flag: 'request-timeout',
    type: 'duration',
    default: '30s',
    min: 100,
    max: 300_000,
    help: 'longest time for one request',
    over: 'what is not answered by then is refused with -32002',
  },
  requestsInFlightMax: {
    flag: 'max-in-flight',
    type: 'integer',
    default: '1024',
    min: 1,
    max: 100_000,
    help: 'requests answered at once; one client gets nine tenths, and more wait in the queue',
    over: 'further ones wait',
  },
  requestsQueuedMax: {
    flag: 'max-queued',
    type: 'integer',
    default: '4096',
    min: 0,
    max: 100_000,
    help: 'requests that wait for their turn; one client gets four fifths, and more are refused with -32005',
    over: 'refused with -32005 and 503',
  },
  ...gateOptions,
  ...memoryOptions,
} as const satisfies OptionTable

export type GatewayOptions = OptionValues<typeof gatewayOptions>
