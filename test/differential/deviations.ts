/**
 * Intended differences between Drover and geth, by name. docs/reference/differences-from-geth.md describes each. Any other difference
 * is a defect.
 */
import '#test/support/wasm.ts'
import { paramsErrorOf } from '#ethereum/rpc/methods/check-params.ts'
import { KNOWN_DIFFERENCES, type RpcReply } from '#ethereum/rpc/dialect/known-differences.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import type { Request } from './requests.ts'
import { Fields, jsonText } from './json-text.ts'
import {
  asksForStructLogs,
  entriesOf,
  field,
  isUnboundedCall,
  listOf,
  paramsOf,
  tracersOf,
} from './unbounded-calls.ts'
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
  /** The number of the latest block, if that is known. */
  readonly head?: number | undefined
  /** The node's gas cap, if it is not geth's default. */
  readonly gasCap?: number | undefined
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
/** The methods that execute transactions, and so may take long. */
const EXECUTES =
  /^(trace_|debug_(trace|intermediateRoots|executionWitness|storageRangeAt)|eth_(call|estimateGas|createAccessList|fillTransaction|simulateV1))/
const REPLICA_TRACER = /^(call|flatCall|prestate|4byte|erc7562|keccak256Preimage|parity|noop|mux)Tracer$/
/** The contracts of EIP-4788, EIP-2935, EIP-7002, EIP-7251 and EIP-8282. */
const SYSTEM_CONTRACT = /^0x(000f3df6d7|0000f90827|00000961ef|0000bbddc7|0000bff469|000064d678)/i
const DECODING_ERROR = /invalid argument \d|cannot unmarshal/

export const DEVIATIONS = {
  ...KNOWN_DIFFERENCES,
  /** No replica can serve the call, and the node cannot limit its work. */
  'unbounded-call': ({ request, geth, ours, head, gasCap }) =>
    isRefusal(ours) && isUnboundedCall(request, head, gasCap, geth),
  /** A standalone replica reports that it has no pending block. A gateway forwards to a master. */
  pending: ({ request, ours, by }) =>
    by === 'replica' &&
    jsonText(request.params).includes('"pending"') &&
    /^pending (block|state) is not available$/.test(ours.error?.message ?? ''),
  /** A standalone replica has no transaction pool. A gateway forwards to a master's node. */
  'client-only': ({ request, ours, by }) =>
    by === 'replica' &&
    ours.error?.message === 'this request needs a node: send it to a gateway that has --masters' &&
    needsNode(request),
  /** Only a node can override the block number or time with 2^53 or more, or a fee with more bits than its type has. */
  'large-block-override': ({ request, ours, by }) =>
    by === 'replica' &&
    (ours.error?.message ?? '').endsWith(OVERRIDE_TOO_LARGE) &&
    someFields(request.params, ({ entries }) => entries.some(isLargeOverride)),
  /** The trie covers only the canonical chain, so a standalone replica has no proofs for reorged blocks. */
  'side-proof': ({ request, ours, by, sides }) => {
    const text = jsonText(request.params).toLowerCase()
    return (
      by === 'replica' &&
      request.method === 'eth_getProof' &&
      (ours.error?.message ?? '').startsWith('proofs require the state trie') &&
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
  'javascript-tracer': ({ request, ours, by }) => {
    const message = ours.error?.message ?? ''
    if (tracersOf(request).every(({ name }) => REPLICA_TRACER.test(String(name)))) return false
    if (/^(JavaScript tracers are off by default|ReferenceError: |SyntaxError: )/.test(message)) return true
    return by === 'replica' && /^[\w ]+racer\w* needs a node/.test(message)
  },
  /** Several accounts have invalid overrides. geth reports a random one of them, and Drover the first. */
  'override-order': ({ request, geth, ours }) =>
    request.method === 'eth_simulateV1' &&
    someFields(request.params, ({ entries }) =>
      entries.some(([key, value]) => {
        if (!/^stateOverrides$/i.test(key) || !(value instanceof Fields)) return false
        const errors = value.entries.flatMap((account) => overrideErrorOf(account) ?? [])
        return errors.length > 1 && [geth, ours].every(({ error }) => errors.includes(error?.message ?? ''))
      }),
    ),
  /** One side exceeds its time limit, or geth takes longer than a minute (its estimates have no limit). */
  'too-long': ({ request, geth, ours }) => {
    if (geth.error?.message === NO_RESPONSE.error?.message) return true
    const late = [geth, ours].filter(({ error }) => TOO_LONG.test(error?.message ?? ''))
    return EXECUTES.test(request.method) && late.length === 1
  },
  /** Drover accepts every JSON notation of a number; geth rejects `1e1` for `10`. */
  'number-form': ({ request: { method, params }, geth, ours }) => {
    const message = geth.error?.message ?? ''
    const [first] = listOf(params).map(jsonText)
    if (/^trace_(block|replayBlockTransactions)$/.test(method) && /^\d[\de]*$/.test(first ?? ''))
      return message.startsWith('invalid argument 0: ')
    if (method === 'eth_feeHistory' && /^\d+e\d+$/.test(first ?? ''))
      return message.startsWith('invalid argument 0: ')
    if (/cannot unmarshal number \d+e\d+ into/.test(message)) {
      if (PASS_THROUGH.has(method) || /^(trace_filter|eth_sendRawTransactionSync)$/.test(method)) return true

      // Drover accepts the limit of a trace, and may then find that the transaction or the block is unknown.
      const isAccepted = ours.error === undefined || / not found$/.test(ours.error.message ?? '')
      if (isAccepted && /field (\.limit|erc7562TracerConfig\.\w+) of type int$/i.test(message)) return true
    }

    // Both reject a number of many digits, which Drover prints with an exponent.
    const withoutNumber = (text = ''): string =>
      text.replace(/(?<=cannot unmarshal number |decimal integer ")(\d{21,}|[\d.]+e\+\d+)/, '')
    return (
      message !== '' &&
      withoutNumber(message) === withoutNumber(ours.error?.message) &&
      message !== ours.error?.message
    )
  },
  /**
   * If a key is repeated, Drover only reads the last value. geth also decodes the earlier ones, so it may reject
   * one, or keep the parts of it that the last value does not replace.
   */
  'repeated-key': ({ request, geth }) => {
    const isRejected = DECODING_ERROR.test(geth.error?.message ?? '')
    return someFields(request.params, ({ entries }) =>
      entries.some(([key, earlier], i) => {
        const last = entries.findLast(([other], j) => j > i && other === key)
        return last !== undefined && (isRejected || mayBeKept(key, earlier, last[1]))
      }),
    )
  },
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

/** An upstream gets no struct logs of a whole block that the node has pruned (docs/reference/forwarding.md#unbounded-calls). */
export const WITH_UPSTREAM: Deviations = {
  'unbounded-call': (responses) => {
    const { request, geth, ours } = responses
    const isOfBlock = request.method.startsWith('debug_traceBlockBy') && asksForStructLogs(request)
    const isPruned = /historical state/.test(geth.error?.message ?? '')
    return (isRefusal(ours) && isOfBlock && isPruned) || DEVIATIONS['unbounded-call'](responses)
  },
}

/** While all replicas are down, an unbounded call is to be retried (docs/concepts/architecture.md#the-life-of-a-request). */
export const WITHOUT_REPLICAS: Deviations = {
  'unbounded-call': ({ request, geth, ours, head, gasCap }) =>
    (isRefusal(ours) || ours.error?.message === retryError('no_replica').message) &&
    isUnboundedCall(request, head, gasCap, geth),
}

/** Beside a node that does not limit struct logs in bytes, they are unbounded too. */
export const WITHOUT_STRUCT_LOG_LIMIT: Deviations = {
  'unbounded-call': ({ request, geth, ours, head, gasCap }) =>
    isRefusal(ours) && (isUnboundedCall(request, head, gasCap, geth) || asksForStructLogs(request)),
}

/** On chains other than Ethereum, the rule set leaves some methods to a node, which a standalone replica does not have. */
export const ON_OTHER_CHAINS: Deviations = {
  'client-rules': ({ ours, by }) =>
    by === 'replica' && (ours.error?.message ?? '').startsWith('on this chain only a node has'),
}

function isRefusal({ error }: RpcReply): boolean {
  return error?.code === -32_000 && (error.message ?? '').includes('set --forward-methods unboundedCalls')
}

/** Returns true if a request is about the transaction pool, or is otherwise one that only a node can run. */
function needsNode(request: Request): boolean {
  const { method } = request
  const [first] = paramsOf(request)
  if (method === 'eth_fillTransaction')
    return field(first, 'nonce') === undefined || field(first, 'blobs') !== undefined
  if (method !== 'eth_simulateV1') return /^(txpool_|eth_sendRaw|debug_intermediateRoots$)/.test(method)

  const blocks = listOf(field(first, 'blockStateCalls'))
  const accounts = blocks.flatMap((block) => entriesOf(field(block, 'stateOverrides')))
  const calls = blocks.flatMap((block) => listOf(field(block, 'calls')))
  return (
    accounts.some(([at, account]) => SYSTEM_CONTRACT.test(at) && field(account, 'code') !== undefined) ||
    accounts.some(([at, account]) => /^0x0{39}3$/.test(at) && isEmptyOverride(account)) ||
    calls.some((call) => listOf(field(call, 'blobVersionedHashes')).length > 0)
  )
}

function isEmptyOverride(account: unknown): boolean {
  return ['nonce', 'balance', 'code'].every((name) => /^0x0?$/.test(String(field(account, name) ?? '0x')))
}

/** Returns the error of a simulation that has only this account's override. */
function overrideErrorOf([address, override]: readonly [string, unknown]): string | undefined {
  const stateOverrides = { [address]: JSON.parse(jsonText(override)) }
  return paramsErrorOf('eth_simulateV1', [{ blockStateCalls: [{ stateOverrides }] }])?.message
}

function isLargeOverride([name, value]: readonly [string, unknown]): boolean {
  const bits = { number: 53, time: 53, basefeepergas: 64, blobbasefee: 128 }[name.toLowerCase()]
  return (
    bits !== undefined && /^0x[\da-f]+$/i.test(String(value)) && BigInt(String(value)) >> BigInt(bits) > 0n
  )
}

/** Go replaces the entry of a map, whose keys are hex here. It merges objects and lists, and skips a `null`. */
function mayBeKept(key: string, earlier: unknown, last: unknown): boolean {
  if (/^0x/i.test(key) || jsonText(earlier) === jsonText(last)) return false
  return last === null || /^[[{]/.test(jsonText(earlier))
}

/** Returns true if any object inside `value` matches. */
function someFields(value: unknown, matches: (fields: Fields) => boolean): boolean {
  if (Array.isArray(value)) return value.some((each) => someFields(each, matches))
  if (!(value instanceof Fields)) return false
  return matches(value) || value.entries.some(([, each]) => someFields(each, matches))
}
