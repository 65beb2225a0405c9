/** Limits on the work that one call may cause at a node. */
import type { LimitTable } from '#base/lib/limit.ts'

const REFUSED = 'rejected with -32000, unless `--forward-methods` has `unboundedCalls`'

export const nodeLimits = {
  nodeTraceBytesMax: {
    value: 32 * 1024 * 1024, // geth holds several copies of a trace while it encodes it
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
  nodeSimulatedBlocksMax: {
    value: 16, // viem's simulateCalls sends up to 6
    unit: 'blocks',
    what: 'blocks in a forwarded eth_simulateV1 that overrides code or storage',
    over: REFUSED,
  },
  nodeSimulatedEntriesMax: {
    value: 1_024, // as many as the keys of one eth_getProof
    unit: 'values',
    what: 'overridden accounts and slots, and withdrawals, in a forwarded eth_simulateV1',
    over: REFUSED,
  },
  nodeOverridesMax: {
    value: 20_000, // about as many as the default gas cap can read
    unit: 'values',
    what: 'overridden accounts and slots in any other forwarded call',
    over: REFUSED,
  },
  nodeOverrideDepthMax: {
    value: 1_024,
    unit: 'blocks',
    what: "distance by which a forwarded call's block override may lower the block number",
    over: REFUSED,
  },
  nodeAuthorizationsMax: {
    value: 2_000, // as many as the default gas cap pays for
    unit: 'values',
    what: 'authorizations in a forwarded call',
    over: REFUSED,
  },
  nodeBlobsMax: {
    value: 9, // the most that any fork has allowed in one transaction
    unit: 'values',
    what: 'blobs of one transaction for which the node computes proofs (geth allows 6), or of a forwarded eth_simulateV1',
    over: 'rejected with -32000, though a simulation passes with unboundedCalls',
  },
} as const satisfies LimitTable
