/**
 * The JSON-RPC settings of an endpoint. Each comes from a replica's option if the operator has set one, else from
 * the node, else from a default. Gateways adopt the settings of their replicas, so that a request meets
 * the same limits whoever serves it (docs/production/move-traffic.md).
 */
import type { ClientSettings } from '#ethereum/chain/client-settings.ts'
import { type Dialect, GETH_DIALECT } from '#ethereum/chain/dialect.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { TRACE_FORMATS, type TraceFormat, traceFormatField } from '#ethereum/chain/trace-format.ts'

/**
 * The most that a replica collects for a gateway's batch, plus one response, because a link holds 64 MiB. If
 * `--batch-response-max-size` is higher, the gateway sends the remaining calls one by one.
 */
export const BATCH_RESPONSE_BYTES_MAX = 48 * 1024 * 1024
/** The longest timeout, which also stands for none. Timers and links count milliseconds in 32 bits. */
export const TIMEOUT_MS_MAX = 7 * 86_400_000
const { MAX_SAFE_INTEGER } = Number

/** The default timeout of one EVM call, as in geth. */
const CALL_TIME_MS = 5_000

const LIMIT = {
  type: 'integer',
  min: 0,
  max: MAX_SAFE_INTEGER,
  aliases: { max: 0 },
  group: 'Limits',
} as const

export const rpcSettingsOptions = {
  callGasMax: {
    ...LIMIT,
    flag: 'rpc-gas-cap',
    fallback: 50_000_000,
    value: 'gas',
    group: 'JSON-RPC',
    help: "Gas cap of eth_call, eth_estimateGas and a whole eth_simulateV1; 0 for none (default: the node's, or else 50000000)",
    over: "the call's gas limit is lowered to the cap",
    unit: 'gas',
  },
  callTimeMaxMs: {
    flag: 'rpc-evm-timeout',
    type: 'duration',
    default: `${CALL_TIME_MS / 1_000}s`,
    min: 1,
    max: TIMEOUT_MS_MAX,
    aliases: { 0: TIMEOUT_MS_MAX },
    group: 'JSON-RPC',
    help: 'Timeout of one EVM call; 0 for none',
    over: 'the call fails with -32002',
  },
  batchRequestLimit: {
    ...LIMIT,
    flag: 'batch-request-limit',
    fallback: 10_000, // IPC does not reveal geth's limit, so this also covers a node on which it was raised
    help: "Maximum number of calls in a batch; 0 for none (default: the node's, or else 10000)",
    over: 'the batch is rejected with -32600',
    unit: 'calls',
  },
  batchResponseBytesMax: {
    flag: 'batch-response-max-size',
    type: 'bytes',
    default: '25000000',
    aliases: { 0: MAX_SAFE_INTEGER, max: MAX_SAFE_INTEGER },
    group: 'Limits',
    help: 'Maximum size of the responses to a batch; 0 for none',
    over: 'the remaining calls are rejected with -32003',
  },
  logQueryLimit: {
    ...LIMIT,
    flag: 'log-query-limit',
    fallback: 1_000,
    help: "Maximum number of addresses in a log filter, and of alternatives for one topic; 0 for none (default: the node's, or else 1000)",
    over: 'rejected with -32000',
    unit: 'values',
  },
  filterBlocksMax: {
    ...LIMIT,
    flag: 'max-blocks-per-filter',
    fallback: 0,
    help: "Maximum number of blocks in a log query; 0 for none (default: the node's range limit, or else 0)",
    over: 'rejected with -32602, suggesting a shorter range',
    unit: 'blocks',
  },
  logsMax: {
    ...LIMIT,
    flag: 'max-logs-per-response',
    default: '1000000',
    help: 'Maximum number of logs that a query over several blocks returns; 0 for none',
    over: 'rejected with -32602, suggesting a shorter range',
    unit: 'logs',
  },
  traceFilterBlocksMax: {
    ...LIMIT,
    flag: 'max-trace-filter-blocks',
    aliases: { max: MAX_SAFE_INTEGER },
    default: '0',
    help: 'Maximum distance from fromBlock to toBlock in trace_filter; 0 for that of the trace format, which is 999 for geth and none for reth',
    over: 'rejected with -32602',
    unit: 'blocks',
  },
  traceFormat: {
    flag: 'trace-format',
    type: 'choice',
    choices: TRACE_FORMATS,
    value: 'format',
    group: 'JSON-RPC',
    help: 'Format of the trace_* methods: geth or reth (default: geth if the node had that format when the feed was created, or else reth)',
  },
  feeHistoryBlocksMax: {
    ...LIMIT,
    flag: 'max-fee-history-blocks',
    default: '1024',
    min: 1,
    aliases: { 0: 1, max: MAX_SAFE_INTEGER },
    help: 'Maximum number of blocks in eth_feeHistory',
    over: 'only the newest blocks are returned',
    unit: 'blocks',
  },
} as const satisfies OptionTable

/** The operator's choices. One that is absent or undefined is left to the node or the default. */
export type SettingsOptions = {
  readonly [K in keyof OptionValues<typeof rpcSettingsOptions>]?:
    | (K extends 'traceFormat' ? string : number)
    | undefined
}

/** The settings in effect, named like their options. A limit of 0 means none. */
export type RpcSettings = Readonly<Record<Exclude<keyof SettingsOptions, 'traceFormat'>, number>> & {
  readonly traceFormat: TraceFormat
  readonly dialect: Dialect
  /** The lowest tip that the nodes' pools accept, in wei per gas. */
  readonly minPriorityFee: number
  /** The node's own limit on `toBlock - fromBlock`, unless the operator has set `filterBlocksMax`. */
  readonly logRangeLimit: number
  /** True if some node has a higher gas cap, so that forwarded calls must state the one in effect. */
  readonly isGasCapLowered: boolean
}

/**
 * What the masters have announced about their nodes: the strictest of the nodes' settings, the highest of
 * their gas caps, and whether the cluster serves trace_* in geth's or in reth's format.
 */
export type LearnedSettings = ClientSettings & {
  readonly highestGasCap?: number
  readonly traceFormat?: TraceFormat
}

/** Computes the settings in effect from the operator's options and the nodes' settings. */
export function resolveSettings(options: SettingsOptions, learned: LearnedSettings): RpcSettings {
  const specs = rpcSettingsOptions
  const callGasMax = options.callGasMax ?? learned.gasCap ?? specs.callGasMax.fallback
  // If the nodes have not reported their gas cap and the operator has set one, assume that they have none
  // (0), so that forwarded calls state the operator's cap.
  const { highestGasCap = options.callGasMax === undefined ? callGasMax : 0 } = learned

  return {
    callGasMax,
    callTimeMaxMs: options.callTimeMaxMs ?? CALL_TIME_MS,
    isGasCapLowered: callGasMax > 0 && (highestGasCap === 0 || highestGasCap > callGasMax),
    minPriorityFee: learned.minPriorityFee ?? 0,
    batchRequestLimit:
      options.batchRequestLimit ?? learned.batchRequestLimit ?? specs.batchRequestLimit.fallback,
    batchResponseBytesMax: options.batchResponseBytesMax ?? Number(specs.batchResponseBytesMax.default),
    logQueryLimit: options.logQueryLimit ?? learned.logQueryLimit ?? specs.logQueryLimit.fallback,
    filterBlocksMax: options.filterBlocksMax ?? 0,
    logRangeLimit: options.filterBlocksMax === undefined ? (learned.logRangeLimit ?? 0) : 0,
    logsMax: options.logsMax ?? Number(specs.logsMax.default),
    traceFormat: traceFormatField(options.traceFormat).traceFormat ?? learned.traceFormat ?? 'reth',
    dialect: learned.dialect ?? GETH_DIALECT,
    traceFilterBlocksMax: options.traceFilterBlocksMax ?? 0,
    feeHistoryBlocksMax: options.feeHistoryBlocksMax ?? Number(specs.feeHistoryBlocksMax.default),
  }
}

/** The settings that apply if the operator has set no options, and the node has reported none of its own. */
export const DEFAULT_SETTINGS = resolveSettings({}, {})

/** Returns the gas that a call may use. Without a cap, geth gives it half of the range of a uint64. */
export function gasMaxOf({ callGasMax }: RpcSettings): bigint {
  return callGasMax === 0 ? 2n ** 63n - 1n : BigInt(callGasMax)
}
