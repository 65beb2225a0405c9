/** The option table of `drover gateway`. */
import { logOptions } from '#service/runtime/output/logging.ts'
import { secretOptions } from '#service/runtime/credentials/secret.ts'
import { httpsOptions, tlsOptions } from '#service/runtime/credentials/tls.ts'
import { traceOptions } from '#service/runtime/telemetry/traces.ts'
import { routeOptions } from '#gateway/forward/options.ts'
import type { MaxLag } from '#gateway/group/freshness.ts'
import { gatewayGroupOptions } from '#gateway/group/options.ts'
import { gatewayOptions } from '#gateway/options.ts'
import { listenOptions } from '#cluster/net/options.ts'
import { gossipOptions } from '#cluster/gossip/options.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { vhostOptions } from '#base/io/net/ports.ts'
import { floorOptions } from '#base/io/storage/disk-floor.ts'
import { corsOptions } from '#ethereum/rpc/server/cors.ts'
import { responseSizeOptions } from '#base/io/storage/spools.ts'
import type { LiveSource } from '#service/options/parse.ts'

/** Options of the public and admin ports: API keys, HTTPS, the audit log and health checks. */
const edgeOptions = {
  keys: {
    flag: 'keys',
    type: 'text',
    value: 'file|control',
    group: 'Access control',
    help: 'Require an API key from this JSON file or from the control store. Changes apply immediately',
  },
  costs: {
    flag: 'costs',
    type: 'list',
    default: '',
    value: 'method=units,...',
    group: 'Access control',
    help: 'Override the rate-limit cost of methods, as in eth_call=10,trace_*=200',
  },
  ...httpsOptions,
  maxLagText: {
    flag: 'max-lag',
    type: 'text',
    value: 'blocks|seconds',
    group: 'JSON-RPC',
    help: 'Fail /ready if the served head is more than this many blocks behind the node, as in 2, or older than this by its timestamp, as in 30s',
  },
  drainDelayMs: {
    flag: 'drain-delay',
    type: 'duration',
    default: '5s',
    min: 0,
    max: 300_000,
    group: 'JSON-RPC',
    help: 'How long the gateway keeps accepting requests after SIGTERM, so that load balancers can see /ready fail',
  },
  drainTimeoutMs: {
    flag: 'drain-timeout',
    type: 'duration',
    default: '3s',
    min: 0,
    max: 300_000,
    group: 'JSON-RPC',
    help: 'How long requests may take to finish after --drain-delay. Those that still wait are answered with an error',
  },
  rpcPrefix: {
    flag: 'rpc-prefix',
    type: 'text',
    value: 'path',
    group: 'JSON-RPC',
    help: 'Also serve JSON-RPC, over HTTP and WebSocket, at every path that starts with this; / for all paths',
  },
  adminPort: {
    flag: 'admin-port',
    type: 'integer',
    min: 0,
    max: 65_535,
    value: 'port',
    group: 'Access control',
    help: 'Move /metrics, /status and /keys to this port, which also serves JSON-RPC without an API key',
  },
  adminHost: {
    flag: 'admin-host',
    type: 'text',
    default: '127.0.0.1',
    value: 'host',
    group: 'Access control',
    help: 'Listen address of --admin-port',
  },
  auditPath: {
    flag: 'audit-log',
    type: 'text',
    value: 'file',
    group: 'Access control',
    help: 'Write an audit log of JSON lines to this file',
  },
  audit: {
    flag: 'audit-level',
    type: 'choice',
    choices: ['events', 'all'],
    default: 'events',
    group: 'Access control',
    help: 'What to audit: events logs transactions, rejections and key changes; all adds every request',
  },
  auditBytesMax: {
    flag: 'audit-log-max-size',
    type: 'bytes',
    default: '1GiB',
    min: 1_024,
    group: 'Access control',
    help: 'Maximum size of the audit log',
    over: 'the log is rotated to FILE.1, replacing the previous one',
  },
} as const satisfies OptionTable

export type EdgeOptions = OptionValues<typeof edgeOptions>

export const commandOptions = {
  ...gatewayOptions,
  ...routeOptions,
  ...edgeOptions,
  ...floorOptions,
  ...responseSizeOptions,
  ...corsOptions,
  ...vhostOptions,
  ...traceOptions,
  ...secretOptions,
  ...tlsOptions,
  ...logOptions,
  ...listenOptions(
    'a free port on 127.0.0.1; with an embedded control store member, its address in the initial cluster or 127.0.0.1:8610',
  ),
  ...gossipOptions,
  ...gatewayGroupOptions,
} as const satisfies OptionTable

/** The parsed options. They are plain data, because the main thread sends them to the workers. */
export type GatewayValues = OptionValues<typeof commandOptions> & {
  readonly id: string
  readonly maxLag: MaxLag | undefined
  /**
   * The cluster file to watch for changes to the options that list methods, such as `--prefer-node`.
   * Undefined if the gateway has none.
   */
  readonly listSource?: LiveSource | undefined
}
