/** Limits of JSON-RPC requests, enforced by gateways and replicas alike. */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import type { LimitTable } from '#base/lib/limit.ts'

export const rpcLimits = {
  bodyDepthMax: {
    value: 128,
    unit: 'levels',
    what: 'nesting depth of a request body, as in reth',
    over: 'rejected with -32600',
  },
  bodyContainersMax: {
    value: 200_000,
    unit: 'values',
    what: 'JSON arrays and objects in a request body, if it has fewer than 8 bytes for each',
    over: 'rejected with -32600',
  },
  receiptHashesMax: {
    value: 200,
    unit: 'transactions',
    what: 'transaction hashes in one receipts subscription, as in geth',
    over: 'rejected with -32000',
  },
  storageSlotsMax: {
    value: 1_024,
    unit: 'values',
    what: 'slots in one eth_getStorageValues, as in geth',
    over: 'rejected with -38026',
  },
  proofKeysMax: {
    value: 1_024,
    unit: 'values',
    what: 'slots in one eth_getProof, as in geth',
    over: 'rejected with -32602',
  },
  gethTraceFilterBlocksMax: {
    value: 1_000,
    unit: 'blocks',
    what: "blocks in one trace_filter in geth's format, as in geth, unless --max-trace-filter-blocks is set",
    over: 'rejected with -32602',
  },
  gethTraceFilterTracesMax: {
    value: 10_000,
    unit: 'values',
    what: "traces that one trace_filter returns in geth's format, as in geth",
    over: 'rejected with -32000; page with count and after',
  },
  gethTracedCallsMax: {
    value: 10_000,
    unit: 'calls',
    what: "calls in one trace_callMany in geth's format, as in geth",
    over: 'rejected with -38026',
  },
  simulatedBlocksMax: {
    value: 256,
    unit: 'blocks',
    what: 'blocks in one eth_simulateV1, including those that fill gaps, as in geth',
    over: 'rejected with -38026',
  },
  simulatedBlockCallsMax: {
    value: 5_000,
    unit: 'calls',
    what: 'calls in one block of an eth_simulateV1, as in geth',
    over: 'rejected with -38026',
  },
  simulatedCallsMax: {
    value: 10_000,
    unit: 'calls',
    what: 'calls in one eth_simulateV1 or eth_callMany, as in geth',
    over: 'rejected with -38026',
  },
  cachedTraceBlocksMax: {
    value: blocksLasting(60_000),
    unit: 'blocks',
    what: 'age of a block whose trace a replica caches, so that a backfill does not evict the new ones',
    over: 'the block is traced for each request, and cached only for requests for its transactions',
  },
  traceTimeoutMs: {
    value: 5_000,
    unit: 'ms',
    what: 'default time to trace one transaction, as in geth, except a mined one in trace_*',
    over: 'rejected with -32000, `execution timeout`',
  },
  largeBodiesBytesMax: {
    value: 64 * 1024 * 1024,
    unit: 'bytes',
    what: 'total size of the request bodies over 64 KiB that are in progress',
    over: 'a further one waits',
  },
  callerLargeBodiesBytesMax: {
    value: 16 * 1024 * 1024,
    unit: 'bytes',
    what: "total size of one caller's request bodies over 64 KiB that are in progress",
    over: 'a further one waits',
  },
  subscriptionBytes: {
    value: 2_048,
    unit: 'bytes',
    what: "what each subscription takes of the memory budget, plus eight times its request's size; one caller may use 80 %",
    over: "a further one is rejected with -32000 if the caller's own are too many, or else with -32005",
  },
} as const satisfies LimitTable
