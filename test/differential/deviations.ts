/**
 * Intended differences between Drover and geth, by name. docs/reference/differences-from-geth.md describes each. Any other difference
 * is a defect.
 */
import { KNOWN_DIFFERENCES, type RpcReply } from '#ethereum/rpc/dialect/known-differences.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { STRAY_KEYS } from './corrupt.ts'
import type { Request } from './requests.ts'
import { Fields, jsonText, Raw } from './json-text.ts'
import { OVERRIDE_TOO_LARGE } from '#ethereum/rpc/server/errors.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'

export interface ResponsePair {
  readonly request: Request
  readonly geth: RpcReply
  readonly ours: RpcReply
  /** The Drover process that served the request. */
  readonly by: 'replica' | 'gateway'
  /** Hashes of blocks that were reorged out. */
  readonly sides: readonly string[]
  /** Whether a node produced the response, if that is known. */
  readonly isForwarded?: boolean
  /** Whether the chain had moved past the served head by the time of the comparison, if that is known. */
  readonly isBehind?: boolean
  /** Whether the request selects a block that may predate the feed, if that is known. */
  readonly isBeforeFeed?: boolean
}
export type { RpcReply }

/** Replaces geth's response if there was none. */
export const NO_RESPONSE: RpcReply = { error: { message: 'no response within a minute' } }
const TOO_LONG = /^(execution (aborted \()?timeout|request timed out|no response within a minute)/

const INVALID_ACCOUNT =
  /^invalid argument 0: .*( in state override for |BlockStateCalls(\.(nonce|code|balance|state|move)| of type override\.OverrideAccount)|has length \d+, want)/

export const DEVIATIONS = {
  ...KNOWN_DIFFERENCES,
  /**
   * No replica can serve a trace of transactions that are not mined, a vmTrace or a long range, and the node cannot
   * limit its output (P11). The same holds for a simulation of a form that the gate does not know.
   */
  'unbounded-call': ({ request, ours }) =>
    (mayBeUnbounded(request) || refusesUnknownField(request, ours.error?.message)) &&
    (ours.error?.message ?? '').includes('set --forward-methods unboundedCalls'),
  /** A standalone replica reports that it has no pending block. A gateway forwards to a master. */
  pending: ({ request, ours, by }) =>
    by === 'replica' &&
    jsonText(request.params).includes('"pending"') &&
    /^pending (block|state) is not available$/.test(ours.error?.message ?? ''),
  /** A standalone replica has no transaction pool. A gateway forwards to a master's node. */
  'client-only': ({ ours, by }) =>
    by === 'replica' &&
    ours.error?.message === 'this request needs a node: send it to a gateway that has --masters',
  /** The chain's rule set delegates the method to a node, which a standalone replica does not have. */
  'client-rules': ({ ours, by }) =>
    by === 'replica' && (ours.error?.message ?? '').startsWith('on this chain only a node has'),
  /** Only a node can override the block number or time with 2^53 or more, or a fee with more bits than its type has. */
  'large-block-override': ({ ours, by }) =>
    by === 'replica' && (ours.error?.message ?? '').endsWith(OVERRIDE_TOO_LARGE),
  /** The trie covers only the canonical chain, so a standalone replica has no proofs for reorged blocks. */
  'side-proof': ({ request, ours, by, sides }) => {
    const text = jsonText(request.params).toLowerCase()
    return (
      by === 'replica' &&
      request.method === 'eth_getProof' &&
      ours.error !== undefined &&
      sides.some((hash) => text.includes(hash))
    )
  },
  /**
   * Both reject the request, but geth fills in the transaction and checks its pool before it finds that it
   * has no key.
   */
  'no-keys': ({ request, geth, ours }) =>
    /^eth_(resend|signTransaction)$/.test(request.method) &&
    geth.error !== undefined &&
    ours.error?.message === 'unknown account',
  /**
   * JavaScript tracers are off by default, and a standalone replica has no node to run them or geth's other
   * tracers. geth runs an unknown name as JavaScript too, but may reject the call for another reason first.
   */
  'javascript-tracer': ({ ours, by }) =>
    /^(JavaScript tracers are off by default|ReferenceError: |SyntaxError: )/.test(
      ours.error?.message ?? '',
    ) ||
    (by === 'replica' && /^[\w ]+racer\w* needs a node/.test(ours.error?.message ?? '')),
  /** Several accounts have invalid overrides. geth reports a random one of them, and Drover the first. */
  'override-order': ({ request, geth, ours }) =>
    request.method === 'eth_simulateV1' &&
    [geth, ours].every(({ error }) => INVALID_ACCOUNT.test(error?.message ?? '')) &&
    someFields(request.params, ({ entries }) =>
      entries.some(
        ([key, value]) =>
          /^stateOverrides$/i.test(key) && value instanceof Fields && value.entries.length > 1,
      ),
    ),
  /** One side exceeds its time limit, or geth takes longer than a minute (its estimates have no limit). */
  'too-long': ({ geth, ours }) => [geth, ours].some(({ error }) => TOO_LONG.test(error?.message ?? '')),
  /** Drover accepts every JSON notation of a number; geth rejects `1e1` for `10`. */
  'number-form': ({ request: { method, params }, geth, ours }) =>
    (/^trace_(block|replayBlockTransactions)$/.test(method) && /^\[\d[\de]*[,\]]/.test(jsonText(params))) ||
    (method === 'eth_feeHistory' && Array.isArray(params) && params[0] instanceof Raw) ||
    (method === 'eth_sendRawTransactionSync' && Array.isArray(params) && params[1] instanceof Raw) ||
    ((PASS_THROUGH.has(method) || method === 'trace_filter') &&
      /cannot unmarshal number \d+e\d+ into/.test(geth.error?.message ?? '')) ||
    // Drover accepts the limit, and may then find that the transaction or the block is unknown.
    ((ours.error === undefined || / not found$/.test(ours.error.message ?? '')) &&
      /cannot unmarshal number \d+e\d+ into .*Tracer?Config/.test(geth.error?.message ?? '')) ||
    /cannot unmarshal number \d\S*e\S+ into/.test(ours.error?.message ?? ''),
  /** If a key is repeated, Drover only reads the last value. geth also checks the earlier ones. */
  'repeated-key': ({ request }) => someFields(request.params, hasRepeatedKey),
} satisfies Record<string, (responses: ResponsePair) => boolean>

/** The name of an intended difference. */
export type Deviation = string
export type Deviations = Readonly<Record<Deviation, (responses: ResponsePair) => boolean>>

/**
 * Returns the name of the intended difference that applies, if any. @param more additional deviations for a
 * node other than geth
 */
export function deviationOf(responses: ResponsePair, more: Deviations = {}): Deviation | undefined {
  return Object.entries({ ...DEVIATIONS, ...more }).find(([, applies]) => applies(responses))?.[0]
}

/** While all replicas are down, an unbounded call is to be retried (docs/concepts/architecture.md#the-life-of-a-request). */
export const WITHOUT_REPLICAS: Deviations = {
  'unbounded-call': (pair) =>
    DEVIATIONS['unbounded-call'](pair) ||
    (mayBeUnbounded(pair.request) && pair.ours.error?.message === retryError('no_replica').message),
}

/** Returns true if docs/reference/forwarding.md#unbounded-calls lists calls of this kind. */
function mayBeUnbounded({ method, params }: Request): boolean {
  const text = jsonText(params)
  if (/^(debug_trace(Call|Block)|trace_(call(Many)?|rawTransaction|filter))$/.test(method)) return true
  if (method !== 'eth_simulateV1') return method.includes('trace') && /"(pending|vmTrace)"/i.test(text)
  const hasStrayKey = someFields(params, ({ entries }) =>
    STRAY_KEYS.some((key) => key === entries.at(-1)?.[0]),
  )
  return hasStrayKey || /"(code|state|stateDiff|move\w+|pending)"/i.test(text)
}

function hasRepeatedKey({ entries }: Fields): boolean {
  return new Set(entries.map(([key]) => key)).size < entries.length
}

/** Returns true if any object inside `value` matches. */
function someFields(value: unknown, matches: (fields: Fields) => boolean): boolean {
  if (Array.isArray(value)) return value.some((each) => someFields(each, matches))
  if (!(value instanceof Fields)) return false
  return matches(value) || value.entries.some(([, each]) => someFields(each, matches))
}

/** The fields that geth has in a simulation, outside its calls. It ignores their case. */
const SIMULATION_FIELD =
  /^(blockStateCalls|traceTransfers|validation|returnFullTransactions|calls|(state|block)Overrides|number|time|gasLimit|feeRecipient|prevRandao|difficulty|baseFeePerGas|blobBaseFee|beaconRoot|withdrawals|balance|nonce|code|state|stateDiff)$/i

/** Returns true if a simulation was refused for a field that geth lacks (docs/reference/forwarding.md#simulations). */
function refusesUnknownField({ method, params }: Request, message = ''): boolean {
  const field = /a simulation with the field (.*?)\. Change the call/s.exec(message)?.[1]
  if (method !== 'eth_simulateV1' || field === undefined || SIMULATION_FIELD.test(field)) return false

  // The message is the subject's own, so check that the request has that field.
  return someFields(params, ({ entries }) => entries.some(([key]) => key === field))
}
