/**
 * Known differences between an archive geth and a cluster whose execution client is reth 2.5.1 on default flags.
 * Each applies only to a response that reth produced. What a replica serves must still equal geth's.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Deviations, ResponsePair } from './deviations.ts'
import { jsonText } from './json-text.ts'

type Applies = (responses: ResponsePair) => boolean

/** The fields of a simulated block that follow from reth's timestamps, its zero state root and its chain IDs. */
const SIMULATED_FIELDS =
  /^(hash|(parent|block|transaction)Hash|(state|transactions)Root|timestamp|blockTimestamp|size|chainId|v)$/

const fromReth =
  (methods: RegExp, applies: Applies): Applies =>
  (responses) =>
    responses.isForwarded === true && methods.test(responses.request.method) && applies(responses)

export const RETH_DEVIATIONS = {
  /** reth proves only its head. A request for `latest` must not fail. */
  'proof-window': fromReth(
    /^eth_getProof$/,
    ({ request, ours }) =>
      ours.error?.message === 'historical state is not available' &&
      !jsonText(request.params).includes('"latest"'),
  ),
  /** reth drops a block that has left the chain, so a request for its hash fails. */
  'side-chain': fromReth(
    /./,
    ({ request, ours, sides }) =>
      /^(header for hash|block 0x\w+) not found$/.test(ours.error?.message ?? '') &&
      sides.some((hash) => jsonText(request.params).includes(hash)),
  ),
  /** The calls have the same results, gas and logs, but the blocks around them differ. */
  'simulated-blocks': fromReth(/^eth_simulateV1$/, (responses) =>
    areEqualWithout(SIMULATED_FIELDS, responses),
  ),
  /** Both reject the simulation or the traced call. reth checks in another order, and its messages lack geth's details. */
  'validation-errors': fromReth(/^(eth_simulateV1|debug_traceCall)$/, ({ geth, ours }) =>
    Boolean(geth.error && ours.error),
  ),
  /** reth simulates a call from an account with the highest nonce. */
  'highest-nonce': fromReth(/^eth_simulateV1$/, ({ geth }) =>
    (geth.error?.message ?? '').startsWith('nonce has max value'),
  ),
  /** reth lets a simulated block override its difficulty. */
  'difficulty-override': fromReth(/^eth_simulateV1$/, ({ geth }) =>
    (geth.error?.message ?? '').endsWith('difficulty override is not allowed after the merge'),
  ),
  /** geth prefers `input` to `data`, and reth rejects a call in which they differ. */
  'data-and-input': fromReth(/./, ({ ours }) =>
    (ours.error?.message ?? '').startsWith('both "data" and "input" are set and not equal'),
  ),
  /** reth rejects `gasPrice` together with blob fields, which geth accepts. */
  'blob-gas-price': fromReth(
    /./,
    ({ request, ours }) =>
      (ours.error?.message ?? '').startsWith('both gasPrice and') &&
      /"(maxFeePerBlobGas|blobVersionedHashes)"/.test(jsonText(request.params)),
  ),
  /** reth reads a fee into 128 bits, and geth into 256. */
  'wide-fee': fromReth(/./, ({ ours }) => String(ours.error?.data).includes('expected a 16 byte hex string')),
  /** reth's struct logger reports a refund of 0, which geth omits. */
  'zero-refund': fromReth(/^debug_trace/, (responses) => areEqualWithout(/^refund$/, responses)),
  /** geth ignores the config of a tracer that takes none. */
  'tracer-config': fromReth(/^debug_trace/, ({ ours }) =>
    (ours.error?.message ?? '').startsWith('unexpected config for tracer'),
  ),
} satisfies Deviations

/** Returns true if both responses are results, and are equal apart from some fields and lists of hashes. */
function areEqualWithout(fields: RegExp, { geth, ours }: ResponsePair): boolean {
  const strip = (value: unknown, key = ''): unknown => {
    if (Array.isArray(value)) return value.map((item) => strip(item, key))
    if (typeof value !== 'object' || value === null) return key === 'transactions' ? 'a hash' : value
    const kept = Object.entries(value).filter(([name]) => !fields.test(name))
    return Object.fromEntries(kept.map(([name, field]) => [name, strip(field, name)]))
  }
  return !geth.error && !ours.error && isDeepStrictEqual(strip(geth.result), strip(ours.result))
}
