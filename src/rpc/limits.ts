/** Limits of one JSON-RPC body, the same in replicas and gateways. */
import type { LimitTable } from '#lib/limit.ts'

export const rpcLimits = {
  batchCallsMax: {
    value: 1_000, // geth's
    unit: 'calls',
    what: 'calls of one batch',
    over: 'the batch is refused with -32600',
  },
  bodyDepthMax: {
    value: 32,
    unit: 'levels',
    what: 'nesting depth of a body',
    over: 'the body is refused with -32600',
  },
  bodyValuesMax: {
    value: 200_000,
    unit: 'values',
    what: 'values of a body, counted before it is parsed',
    over: 'the body is refused with -32600',
  },
  methodCharactersMax: {
    value: 2_048, // geth's
    unit: 'characters',
    what: "a method's name",
    over: 'the call is refused with -32600',
  },
  filterAlternativesMax: {
    value: 1_000, // geth's
    unit: 'values',
    what: 'addresses of a log filter, and alternatives of one topic',
    over: 'the call is refused with -32000',
  },
  receiptHashesMax: {
    value: 200, // geth's
    unit: 'transactions',
    what: 'transactions that one subscription to receipts names',
    over: 'the call is refused with -32000',
  },
  storageSlotsMax: {
    value: 1_024, // geth's
    unit: 'values',
    what: 'slots of one eth_getStorageValues',
    over: 'the call is refused with -38026',
  },
  proofKeysMax: {
    value: 1_024, // geth's
    unit: 'values',
    what: 'slots of one eth_getProof',
    over: 'the call is refused with -32602',
  },
  simulatedBlocksMax: {
    value: 256, // geth's
    unit: 'blocks',
    what: 'blocks of one eth_simulateV1, also those that fill gaps',
    over: 'the call is refused with -38026',
  },
  simulatedBlockCallsMax: {
    value: 5_000, // geth's
    unit: 'calls',
    what: 'calls in one block of an eth_simulateV1',
    over: 'the call is refused with -38026',
  },
  simulatedCallsMax: {
    value: 10_000, // geth's
    unit: 'calls',
    what: 'calls of one eth_simulateV1',
    over: 'the call is refused with -38026',
  },
  simulatedBytesMax: {
    value: 16 * 1024 * 1024, // as JSON more than twice as much
    unit: 'bytes',
    what: 'return data and logs of one eth_simulateV1',
    over: 'the call is refused with -32003',
  },
  largeBodyBytes: {
    value: 64 * 1024,
    unit: 'bytes',
    what: 'size above which a body counts as large; smaller bodies always fit',
    over: 'it counts towards the next two limits; without a content length, what has arrived counts',
  },
  largeBodiesBytesMax: {
    value: 64 * 1024 * 1024,
    unit: 'bytes',
    what: 'large bodies of all clients, in transfer or being answered',
    over: 'a further one is refused with -32005 and 503',
  },
  clientLargeBodiesBytesMax: {
    value: 16 * 1024 * 1024,
    unit: 'bytes',
    what: 'large bodies of one client, in transfer or being answered',
    over: 'a further one is refused with -32005 and 503',
  },
  clientSubscriptionsBytesMax: {
    value: 16 * 1024 * 1024,
    unit: 'bytes',
    what: 'subscriptions of one client: the texts of their calls, and 512 bytes for each',
    over: 'a further one is refused with -32005',
  },
  subscriptionsBytesMax: {
    value: 128 * 1024 * 1024, // about four times as much memory
    unit: 'bytes',
    what: 'the same of all clients',
    over: 'the same',
  },
} as const satisfies LimitTable
