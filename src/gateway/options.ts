/** Options of `drover gateway`. */
import { threadOptions } from '#ethereum/rpc/server/thread-options.ts'
import { memoryOptions } from '#base/io/memory-guard.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { gateOptions } from '#ethereum/rpc/server/gate.ts'
import { FOLLOW_POLICIES } from './head/machine/follow-node.ts'

export const gatewayOptions = {
  id: {
    flag: 'id',
    type: 'text',
    value: 'name',
    group: 'Cluster',
    help: 'Name of this gateway in logs and gossip (default: the host name and a suffix)',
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
  ...threadOptions,
  processes: {
    flag: 'processes',
    type: 'integer',
    min: 1,
    max: 32,
    value: 'n',
    group: 'JSON-RPC',
    help: 'Another name for --rpc-threads',
  },
  lenientParams: {
    flag: 'lenient-params',
    type: 'switch',
    group: 'JSON-RPC',
    help: 'Also accept the input that reth accepts and geth rejects, such as 0x01, decimal values and named parameters',
  },
  replicas: {
    flag: 'replicas',
    type: 'list',
    address: 'link',
    default: '',
    value: 'address,...',
    group: 'Cluster',
    help: 'Internal addresses of the replicas: host:port or unix:PATH',
  },
  masters: {
    flag: 'masters',
    type: 'list',
    address: 'link',
    default: '',
    value: 'address,...',
    group: 'Cluster',
    help: 'Internal addresses of the masters, for transactions, pending state and old history',
  },
  followNode: {
    flag: 'follow-node',
    type: 'choice',
    choices: FOLLOW_POLICIES,
    default: 'auto',
    group: 'Cluster',
    help: "Whether the head follows the node while the feed or the replicas are stalled. With auto, it leaves working replicas only if the load fits within half of a master's --max-forwarded-calls",
  },
  requestsInFlightMax: {
    flag: 'max-in-flight',
    type: 'integer',
    default: '1024',
    min: 1,
    max: 100_000,
    group: 'Limits',
    help: 'Maximum number of concurrent requests. One caller may use 80% of them',
    over: 'further requests wait, but light reads and transactions may each use an eighth more',
  },
  ...gateOptions,
  ...memoryOptions,
} as const satisfies OptionTable

export type GatewayOptions = OptionValues<typeof gatewayOptions>
