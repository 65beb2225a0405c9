/**
 * Known differences between an archive geth and a cluster whose node is reth 2.5.1 or 2.12.1 on default flags.
 * All but the first two apply only to a response that reth produced. What a replica serves must otherwise equal geth's.
 */
import { isDeepStrictEqual } from 'node:util'
import { classifyError } from '#ethereum/rpc/dialect/client-errors.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { type Deviations, type ResponsePair, type RpcReply, WITHOUT_STRUCT_LOG_LIMIT } from './deviations.ts'
import { jsonText } from './json-text.ts'

type Applies = (responses: ResponsePair) => boolean

/** The fields of a simulated block that follow from reth's timestamps, its zero state root and its chain IDs. */
const SIMULATED_FIELDS =
  /^(hash|(parent|block|transaction)Hash|(state|transactions)Root|timestamp|blockTimestamp|size|chainId|v)$/
/** Further fields that differ if the request matches a pattern. */
const SIMULATED_FIELDS_BY_REQUEST: readonly (readonly [request: RegExp, fields: RegExp])[] = [
  // reth ignores an override of the withdrawals.
  [/"withdrawals":\[\{/, /^withdrawals(Root)?$/],
  // It puts the logs of ether transfers into the receipts.
  [/"traceTransfers":true/, /^(logsBloom|receiptsRoot)$/],
  // It reports the base fee as the price of a transaction that offers less.
  [/"baseFeePerGas"/, /^gasPrice$/],
]
const FEE_FIELD = /"(gasPrice|max(Priority)?FeePer(Blob)?Gas)"/
const BLOB_FIELD = /"(maxFeePerBlobGas|blobVersionedHashes)"/

const messageOf = ({ error }: RpcReply): string => error?.message ?? ''
const isRevert = ({ error }: RpcReply): boolean => error?.code === CODE.reverted

/** Returns true for a halt or an invalid request, as opposed to a revert or a failure to serve the request. */
const isRejection = ({ error }: RpcReply): boolean =>
  error !== undefined &&
  error.code !== CODE.limit &&
  error.code !== CODE.timeout &&
  /^(rejected|nonceTooLow|poolPolicy|other)$/.test(classifyError(error as RpcError))

const namesSideBlock = ({ request, sides }: ResponsePair): boolean =>
  sides.some((hash) => jsonText(request.params).includes(hash))

/** reth proves nothing once it has moved past the served head, and a replica executes nothing before the feed. */
const mayLackState = ({ isBehind, isBeforeFeed }: ResponsePair): boolean =>
  isBehind === true || isBeforeFeed === true

const fromReth =
  (methods: RegExp, applies: Applies): Applies =>
  (responses) =>
    responses.isForwarded === true && methods.test(responses.request.method) && applies(responses)

/** The requests whose results depend on a trait of reth's dialect (src/ethereum/chain/dialect.ts). */
const IN_DIALECT = /"(prestateTracer|flatCallTracer)"/

export const RETH_DEVIATIONS = {
  ...WITHOUT_STRUCT_LOG_LIMIT,
  /** Replicas follow reth's dialect, which test/conformance/dialect.test.ts compares with reth's own responses. */
  'node-dialect': (responses) => {
    const { request, geth, ours } = responses
    if (request.method === 'eth_fillTransaction')
      return areEqualWithout((name, parent) => parent[name] === null || name === 'chainId', responses)
    if (request.method.startsWith('eth_getHeaderBy'))
      return areEqualWithout((name) => name === 'size', responses)
    if (!request.method.startsWith('debug_trace')) return false
    if (IN_DIALECT.test(jsonText(request.params))) return !geth.error && !ours.error
    return areEqualWithout((name, parent) => name === 'index' && 'topics' in parent, responses)
  },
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
    (responses) =>
      /^(header for hash|block 0x\w+) not found$/.test(messageOf(responses.ours)) &&
      namesSideBlock(responses),
  ),
  /** The calls have the same status, output, gas and logs, but the blocks around them differ. */
  'simulated-blocks': fromReth(/^eth_simulateV1$/, areEqualSimulations),
  /** Both reject the simulation. reth checks in another order, and its messages lack geth's details. */
  'validation-errors': fromReth(
    /^eth_simulateV1$/,
    ({ geth, ours }) => isRejection(geth) && isRejection(ours),
  ),
  /** reth simulates a call from an account with the highest nonce. */
  'highest-nonce': fromReth(
    /^eth_simulateV1$/,
    ({ geth, ours }) => !ours.error && messageOf(geth).startsWith('nonce has max value'),
  ),
  /** reth lets a simulated block override its difficulty. */
  'difficulty-override': fromReth(
    /^eth_simulateV1$/,
    ({ geth, ours }) => !ours.error && messageOf(geth).endsWith('is not allowed after the merge'),
  ),
  /** reth rejects a simulated block whose gas limit is above its gas cap. */
  'simulated-gas-limit': fromReth(
    /^eth_simulateV1$/,
    ({ request, ours }) =>
      messageOf(ours) === 'Client adjustable limit reached' &&
      jsonText(request.params).includes('"gasLimit"'),
  ),
  /** reth cannot build a transaction from a simulated call that has only some of the blob fields. */
  'simulated-blob-fields': fromReth(
    /^eth_simulateV1$/,
    ({ request, ours }) =>
      messageOf(ours).startsWith('Failed to convert transaction') &&
      BLOB_FIELD.test(jsonText(request.params)),
  ),
  /**
   * The replica could not get the state of a call that geth rejects, or whose fees or gas reth rejects. Two
   * outputs, estimates or reverts must still be equal.
   */
  'unfetched-state': fromReth(/^(eth_(call|estimateGas|createAccessList)|debug_traceCall)$/, (responses) => {
    const { request, geth, ours } = responses
    if (!mayLackState(responses)) return false
    if (isRejection(geth)) return isRejection(ours) || isRevert(ours) || !ours.error
    // geth ignores a gas limit below 21,000 when it estimates.
    const allowance = Number(/^gas required exceeds allowance \((\d+)/.exec(messageOf(ours))?.[1])
    return isRejection(ours) && (FEE_FIELD.test(jsonText(request.params)) || allowance < 21_000)
  }),
  /** The replica could not get the state, so reth's own tracer produced the trace or access list of a call. */
  'unfetched-trace': fromReth(
    /^(eth_createAccessList|debug_traceCall)$/,
    (responses) => mayLackState(responses) && !responses.geth.error && !responses.ours.error,
  ),
  /** The same for a block. Both must have traced the same transactions. */
  'block-trace': fromReth(
    /^debug_traceBlock/,
    (responses) => mayLackState(responses) && areEqualWithout((name) => name === 'result', responses),
  ),
  /** reth had to trace the block, and lacks keccak256PreimageTracer, or erc7562Tracer inside muxTracer. */
  'missing-tracer': fromReth(
    /^debug_traceBlock/,
    (responses) =>
      mayLackState(responses) &&
      responses.ours.error !== undefined &&
      /"keccak256PreimageTracer"|"erc7562Tracer":/.test(jsonText(responses.request.params)),
  ),
  /** reth rejects `gasPrice` together with blob fields, which geth accepts. */
  'blob-gas-price': fromReth(
    /./,
    ({ request, ours }) =>
      messageOf(ours).startsWith('both gasPrice and') && BLOB_FIELD.test(jsonText(request.params)),
  ),
  /** reth reads a fee into 128 bits, and geth into 256. */
  'wide-fee': fromReth(/./, ({ ours }) =>
    `${messageOf(ours)} ${ours.error?.data}`.includes('expected a 16 byte hex string'),
  ),
  /** geth ignores the config of a tracer that takes none. */
  'tracer-config': fromReth(/^debug_trace/, ({ ours }) =>
    messageOf(ours).startsWith('unexpected config for tracer'),
  ),
} satisfies Deviations

function areEqualSimulations(responses: ResponsePair): boolean {
  const text = jsonText(responses.request.params)
  const more = SIMULATED_FIELDS_BY_REQUEST.flatMap(([request, fields]) =>
    request.test(text) ? [fields] : [],
  )
  return areEqualWithout(
    (name, parent) =>
      [SIMULATED_FIELDS, ...more].some((fields) => fields.test(name)) ||
      // reth's reason for a halt lacks geth's details.
      (name === 'message' && parent['code'] === CODE.simulatedFailure),
    responses,
  )
}

/** Returns true if both responses are results, and are equal apart from some fields and lists of hashes. */
function areEqualWithout(
  isIgnored: (name: string, parent: Record<string, unknown>) => boolean,
  { geth, ours }: ResponsePair,
): boolean {
  const strip = (value: unknown, key = ''): unknown => {
    if (Array.isArray(value)) return value.map((item) => strip(item, key))
    if (typeof value !== 'object' || value === null) return key === 'transactions' ? 'a hash' : value
    const kept = Object.entries(value).filter(([name]) => !isIgnored(name, value as Record<string, unknown>))
    return Object.fromEntries(kept.map(([name, field]) => [name, strip(field, name)]))
  }
  return !geth.error && !ours.error && isDeepStrictEqual(strip(geth.result), strip(ours.result))
}
