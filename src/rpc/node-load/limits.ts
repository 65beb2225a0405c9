/** Limits on the work that one call may cause at a node. */
import type { LimitTable } from '#lib/limit.ts'

const REFUSED = 'rejected with -32000, unless `--forward-methods` has `unboundedCalls`'

export const nodeLimits = {
  nodeTraceBytesMax: {
    value: 32 * 1024 * 1024, // geth holds several copies while it encodes them
    unit: 'bytes',
    what: "struct logs of one forwarded call, which a block's transactions share equally, and any trace of a caller's own call",
    over: 'rejected, unless `--forward-methods` has `unboundedCalls`',
  },
  nodeTraceBlocksMax: {
    value: 100, // as in reth
    unit: 'blocks',
    what: 'distance from fromBlock to toBlock in a forwarded trace_filter',
    over: REFUSED,
  },
  nodeBundleCallsMax: {
    value: 16, // eth_estimateGas runs a call about as often
    unit: 'calls',
    what: 'calls in a forwarded eth_callMany',
    over: REFUSED,
  },
} as const satisfies LimitTable
