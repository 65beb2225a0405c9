/** Compares a node's and a gateway's replies to one call, for `drover compare`. */
import { classifyError, toGethError } from '#ethereum/rpc/dialect/client-errors.ts'
import { toGethResult } from '#ethereum/rpc/dialect/client-results.ts'
import type { ErrorKind } from '#ethereum/rpc/dialect/error-table.ts'
import { KNOWN_DIFFERENCES } from '#ethereum/rpc/dialect/known-differences.ts'
import { NODE_DETAILS } from './node-details.ts'
import { CODE, NEEDS_CLIENT, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { boundOf } from '#ethereum/rpc/node-load/bounds.ts'
import { clientTracersOf } from '#ethereum/rpc/pass-through/tracers.ts'
import { isSizeError } from '#ethereum/rpc/server/size-errors.ts'
import { type Call, isSubmission, isUnpinnable, NO_RESPONSE, type Reply } from './calls.ts'

export interface Difference {
  /** Where the replies first differ, such as `result.logs[2].data`. */
  readonly path: string
  readonly client: unknown
  readonly gateway: unknown
}

/** The outcome of comparing two replies. */
export type Verdict =
  /** `isEmpty` is set if the node returned an error, null, no bytes or an empty list. */
  | { readonly kind: 'same'; readonly isEmpty?: true }
  | ({ readonly kind: 'different' } & Difference)
  /** The gateway does not serve a call that the node serves. */
  | { readonly kind: 'refused'; readonly reason: string }
  /** A documented difference, by its name. */
  | { readonly kind: 'known'; readonly reason: string; readonly isEmpty?: true }
  /** The call was not sent, or its replies prove nothing. */
  | { readonly kind: 'skipped'; readonly reason: string }

export const CLIENT_FAILED = 'the node failed, timed out or was overloaded'
const TRANSIENT: readonly ErrorKind[] = ['overloaded', 'unavailable', 'timeout']
const PRUNED: readonly ErrorKind[] = ['prunedState', 'prunedHistory']
const REFUSALS: readonly ErrorKind[] = [...TRANSIENT, ...PRUNED, 'unsupported', 'tooLarge']
/** A node's error for a built-in tracer that it lacks, whose name it evaluates as JavaScript. */
const UNKNOWN_TRACER = /Tracer is not (defined|enabled)|unsupported tracer/
/**
 * The errors for an undefined opcode. It excludes geth's `invalid opcode` for an opcode that exists but has
 * an invalid immediate operand (EIP-8024).
 */
const UNDEFINED_OPCODE = /(invalid|undefined|unknown|bad)[ _](opcode|operation|instruction)(?!.*operand)/i

/**
 * Compares a node's reply (`client`) and a gateway's reply to one call at the same block. The first case that
 * applies decides:
 *
 * 1. `skipped` if the node has failed, a trace has timed out, or neither side has the method.
 * 2. `same` if the replies are equal.
 * 3. `skipped` if the node does not serve the call, and `refused` if the gateway does not.
 * 4. `known` if the difference is documented.
 * 5. `skipped` if the result depends on the moment or the server, unless only the gateway has failed.
 * 6. `different` otherwise.
 */
export function judge(call: Call, client: Reply, gateway: Reply): Verdict {
  const nodeError = kindOf(client.error)
  if (isAmong(TRANSIENT, nodeError) || [client, gateway].some(hasTimedOutTrace))
    return { kind: 'skipped', reason: CLIENT_FAILED }

  const gatewayError = kindOf(gateway.error)
  if (nodeError === 'unsupported' && gatewayError === 'unsupported')
    return { kind: 'skipped', reason: 'neither side offers it' }

  const { result } = client
  const isEmpty = result == null || result === '0x' || (Array.isArray(result) && result.length === 0)
  const difference = firstDifference(client, gateway)
  if (difference === undefined) return { kind: 'same', ...(isEmpty && { isEmpty }) }

  // The replies differ. Check whether one side has not served the call.
  if (isAmong(PRUNED, nodeError)) return { kind: 'skipped', reason: 'the node has pruned the data' }

  const onlyNodeLacksTracer = gatewayError === undefined && UNKNOWN_TRACER.test(client.error?.message ?? '')
  if (isAmong(REFUSALS, nodeError) || onlyNodeLacksTracer)
    return { kind: 'skipped', reason: 'the node does not serve it' }
  if (gateway.error !== undefined && (isAmong(REFUSALS, gatewayError) || isPolicy(gateway.error, client)))
    return { kind: 'refused', reason: gateway.error.message }

  // Check whether the difference is documented or expected.
  const known = knownDifference(call, client, gateway)
  if (known !== undefined) return { kind: 'known', reason: known, ...(isEmpty && { isEmpty }) }

  const onlyGatewayFailed = gatewayError !== undefined && nodeError === undefined
  if (isUnpinnable(call) && !onlyGatewayFailed)
    return { kind: 'skipped', reason: `${difference.path} differs, but depends on the moment or the server` }
  return { kind: 'different', ...difference }
}

function isAmong(kinds: readonly ErrorKind[], kind: ErrorKind | undefined): boolean {
  return kind !== undefined && kinds.includes(kind)
}

/** Judges like {@link judge}, but accepts that a gateway does not forward scripts or unbounded traces by default. */
export function judgeGenerated(call: Call, client: Reply, gateway: Reply): Verdict {
  const verdict = judge(call, client, gateway)
  if (verdict.kind !== 'refused' || gateway.error?.code !== CODE.server) return verdict

  // By default, a gateway forwards neither a tracer that replicas lack nor work that a node cannot limit.
  const isOptional = clientTracersOf(call).length > 0 || boundOf(call, 0).kind !== 'bounded'
  return isOptional ? { ...verdict, kind: 'skipped' } : verdict
}

/**
 * Judges like {@link judge}, but ignores the wording of errors, also inside a trace or a simulation. Apart from a
 * revert, an error of the node proves nothing, because Drover may answer more than a node does.
 */
export function judgeResults(call: Call, client: Reply, gateway: Reply): Verdict {
  if (client.error !== undefined && client.error.code !== CODE.reverted)
    return { kind: 'skipped', reason: 'the node returned an error' }

  // Compare again, without the wording, if the replies differ. That includes the known difference
  // `gas-first`: an instruction is both invalid and out of gas, and geth and revm report different errors for
  // it.
  const verdict = judge(call, client, gateway)
  const isAboutWording = verdict.kind === 'known' && verdict.reason === 'gas-first'
  if (verdict.kind !== 'different' && !isAboutWording) return verdict

  const difference = firstDifference(client, gateway, isWording)
  return difference === undefined ? { kind: 'same' } : { kind: 'different', ...difference }
}

/**
 * Judges like {@link judge}, but only by what the rules of an EVM decide: the result, the revert data, whether an
 * opcode exists, or that the call has failed otherwise. Each node has its own words and codes for these failures.
 */
export function judgeOutcomes(call: Call, client: Reply, gateway: Reply): Verdict {
  const verdict = judge(call, client, gateway)
  if (verdict.kind !== 'different' || !client.error || !gateway.error) return verdict
  if (kindOf(client.error) === 'unknownBlock' || kindOf(gateway.error) === 'unknownBlock') return verdict

  const theirs = toGethError(call.method, client.error)
  const ours = toGethError(call.method, gateway.error)
  const hasReverted = theirs.code === CODE.reverted || ours.code === CODE.reverted
  // Compare the revert data only if the node has sent it. Otherwise the translated messages, which are
  // derived from the data, must suffice.
  const isSameRevert = theirs.message === ours.message && (theirs.data ?? ours.data) === ours.data
  const isSameHalt = UNDEFINED_OPCODE.test(theirs.message) === UNDEFINED_OPCODE.test(ours.message)

  const isSame = hasReverted ? isSameRevert : isSameHalt && ours.code !== CODE.internal
  return isSame ? { kind: 'known', reason: 'dialect', isEmpty: true } : verdict
}

/**
 * Returns true if a transaction has timed out in a block's trace, which geth reports inside the result. A
 * gateway may have forwarded such a result.
 */
function hasTimedOutTrace({ result }: Reply): boolean {
  return Array.isArray(result) && result.some((trace) => trace?.error === 'execution timeout')
}

/** Returns true if a difference is between two error messages, of which both or neither report a revert. */
function isWording({ path, client, gateway }: Difference): boolean {
  if (typeof client !== 'string' || typeof gateway !== 'string') return false
  return /\berror(\.message)?$/.test(path) && /revert/i.test(client) === /revert/i.test(gateway)
}

/**
 * Returns true if a gateway's error is due to its configuration: it has rejected the API key or the origin,
 * or its message names an option to set or says that the call needs a node.
 */
function isPolicy({ code, message }: RpcError, client: Reply): boolean {
  if (code === CODE.reverted) return false // the message of a revert comes from a contract, and may say anything
  if (code === CODE.invalidRequest && client.error?.code !== code) return true
  return /--[a-z]+-?[a-z]/.test(message) || message.includes(NEEDS_CLIENT)
}

function kindOf(error: RpcError | undefined): ErrorKind | undefined {
  if (error === undefined) return undefined
  if (error.code === NO_RESPONSE) return 'unavailable'
  if (isSizeError(error.message) || error.message === 'batch too large') return 'tooLarge'
  const kind = classifyError(error)
  return kind === 'other' && error.code === CODE.limit ? 'overloaded' : kind
}

/** Returns the name of the documented difference that explains two unequal replies, or undefined if none does. */
function knownDifference({ method, params }: Call, client: Reply, gateway: Reply): string | undefined {
  const pair = { request: { method, params }, geth: client, ours: gateway }
  const [name] = Object.entries(KNOWN_DIFFERENCES).find(([, applies]) => applies(pair)) ?? []
  if (name !== undefined) return name

  const { error, result } = client

  // Accept that only the node rejects a transaction which it has already received or mined.
  const isResend =
    isSubmission(method) &&
    gateway.error === undefined &&
    /^(alreadyKnown|nonceTooLow)$/.test(kindOf(error) ?? '')
  if (isResend) return 'resend'

  // Accept a result that only the gateway has, because replicas may keep what the node has dropped: an index, or a
  // block that was reorged out. Exclude a null from trace_get, which may instead mean that the position does not exist.
  const isMissingAtNode = (result === null && method !== 'trace_get') || kindOf(error) === 'unknownBlock'
  if (isMissingAtNode && gateway.result != null) return 'retained'

  // Translate the node's reply, because a gateway answers in geth's form whatever its node is
  // (docs/reference/differences-from-geth.md).
  const asGeth = error
    ? { error: toGethError(method, error, params) }
    : { result: toGethResult(method, result) }

  if (firstDifference(asGeth, gateway) === undefined) return 'dialect'
  if (error === undefined) return ownDetailsOf({ method, params }, asGeth.result, gateway.result)
  return isSameErrorWithDetails(error, asGeth.error, gateway.error) ? 'dialect' : undefined
}

/**
 * Returns true if a gateway's error is a node's error plus the details that geth adds, as `nonce too low: next
 * nonce 5, tx nonce 4` is for `nonce too low`.
 *
 * @param asGeth the node's error, translated to geth's form
 */
function isSameErrorWithDetails(
  ofNode: RpcError,
  asGeth: RpcError | undefined,
  ofGateway: RpcError | undefined,
): boolean {
  // The node's error may lack details only if it had to be translated, or is *bare*: a rejection with the
  // gateway's code, and without details after a colon.
  const isBare =
    kindOf(ofNode) === 'rejected' && !ofNode.message.includes(':') && ofNode.code === ofGateway?.code
  const isTranslated = asGeth !== undefined && firstDifference(asGeth, ofNode) !== undefined
  if (!isBare && !isTranslated) return false

  // Remove the address that geth inserts in the middle of its error for insufficient funds.
  const message = ofGateway?.message.replace(/: address 0x\w{40} have /, ': have ')
  if (!message?.includes(asGeth?.message ?? ofNode.message)) return false
  return firstDifference(asGeth?.data, ofGateway?.data) === undefined
}

/**
 * Compares two results without the parts that replicas do not reproduce (`NODE_DETAILS`). Returns the names
 * of those parts, or undefined if any difference remains.
 */
function ownDetailsOf(call: Call, theirs: unknown, ours: unknown): string | undefined {
  if (theirs == null || ours == null) return undefined

  const rows = Object.entries(NODE_DETAILS).filter(([, { applies }]) => applies(call, theirs, ours))
  const rest = (result: unknown): unknown => rows.reduce((left, [, { without }]) => without(left), result)
  if (rows.length === 0 || firstDifference(rest(theirs), rest(ours)) !== undefined) return undefined
  return rows.map(([name]) => name).join(', ')
}

/** Finds the first place at which two JSON values differ. The order of an object's keys does not matter. */
export function firstDifference(
  client: unknown,
  gateway: unknown,
  isIgnored?: (difference: Difference) => boolean,
): Difference | undefined {
  const pending: Difference[] = [{ path: '', client, gateway }]
  for (let next = pending.pop(); next !== undefined; next = pending.pop()) {
    const { path, client: a, gateway: b } = next
    if (a === b || isIgnored?.(next)) continue

    if (!isContainer(a) || !isContainer(b) || Array.isArray(a) !== Array.isArray(b)) return next
    // If only one side has failed, report both whole replies, which is more useful than one missing member.
    if (path === '' && 'error' in a !== 'error' in b) return { ...next, path: 'response' }

    for (const key of [...new Set([...Object.keys(a), ...Object.keys(b)])].reverse()) {
      if (a[key] === b[key]) continue
      pending.push({ path: childPath(path, key, Array.isArray(a)), client: a[key], gateway: b[key] })
    }
  }
  return undefined
}

function childPath(path: string, key: string, isIndex: boolean): string {
  if (isIndex) return `${path}[${key}]`
  return path === '' ? key : `${path}.${key}`
}

function isContainer(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null
}
