/** Limits of a master that proves blocks by `eth_getProof`. */
import type { LimitTable } from '#lib/limit.ts'

export const proofLimits = {
  proofVainRoundsMax: {
    value: 16,
    unit: 'attempts',
    what: 'times that the execution client is asked again for the same proofs of one block',
    over: 'the block is tried again from the beginning',
  },
  proofTimeMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: 'time in which a block is proven by proofs',
    over: 'the block is tried again from the beginning',
  },
  proofSlotsMax: {
    value: 1_024, // geth refuses more
    unit: 'values',
    what: 'slots of one eth_getProof',
    over: 'further calls',
  },
  proofCallsMax: {
    value: 96, // eight blocks are fetched at once, and 1,024 calls may wait for the client
    unit: 'calls',
    what: 'calls for proofs, codes or headers that one block makes at once',
    over: 'further ones wait for all of these',
  },
  accessListTimeMaxMs: {
    value: 300,
    unit: 'ms',
    what: "time for a transaction's access list, which some transactions never get",
    over: 'the connection is closed, and the block is proven without that list',
  },
  accessListsTimeMaxMs: {
    value: 1_000,
    unit: 'ms',
    what: 'time for all access lists of a block',
    over: 'the block is proven without the others',
  },
  keptCodeBytesMax: {
    value: 64 * 1024 * 1024,
    unit: 'bytes',
    what: "contracts' codes kept from block to block",
    over: 'the codes that were not used for longest are dropped',
  },
} as const satisfies LimitTable
