/**
 * Intended differences from op-geth, in addition to those from geth. op-geth 1.101702.3 is based on geth
 * 1.17.2, while Drover responds like 1.17.12 on every chain. docs/internals/conformance.md describes each difference.
 */
import { isDeepStrictEqual } from 'node:util'
import { BLOCKS_PER_FORK, LAST_FORK_BLOCK } from '#test/e2e/chains/op-devnet.ts'
import type { RpcReply, ResponsePair } from './deviations.ts'
import { jsonText } from './json-text.ts'

const errorMatches = ({ error }: RpcReply, pattern: RegExp): boolean => pattern.test(error?.message ?? '')
const paramsMatch = ({ request }: ResponsePair, pattern: RegExp): boolean =>
  pattern.test(jsonText(request.params))

export const OP_GETH_DEVIATIONS = {
  'optional-block': ({ request, geth }) =>
    /^(eth_get(Balance|Code|TransactionCount|Storage|Proof)|debug_traceCall)/.test(request.method) &&
    errorMatches(geth, /^missing value for required argument [12]$/),
  'null-argument': ({ request: { params }, geth, ours }) =>
    Array.isArray(params) &&
    params.some((one) => jsonText(one) === 'null') &&
    (errorMatches(ours, /^missing value for required argument/) ||
      errorMatches(geth, /^header not found$|neither block nor hash/)),
  'empty-block-object': ({ ours }) => errorMatches(ours, /must specify either BlockHash or BlockNumber$/),
  'header-words': ({ geth, ours }) =>
    errorMatches(geth, /^header not found$/) &&
    errorMatches(ours, /^(header for hash not found|hash is not currently canonical)$/),
  'access-list-fees': (responses) =>
    responses.request.method === 'eth_createAccessList' &&
    errorMatches(responses.geth, /^failed to apply transaction/) &&
    !paramsMatch(responses, /"(gasPrice|max\w*FeePer\w+)":"/),
  'estimate-gas-limit': ({ request, ours }) => {
    const limit = /"gasLimit":"(0x[\da-f]+)"/i.exec(jsonText(request.params))?.[1]
    return (
      request.method === 'eth_estimateGas' &&
      limit !== undefined &&
      errorMatches(ours, new RegExp(`^(gas required exceeds allowance \\(|failed with )${BigInt(limit)}\\b`))
    )
  },
  'type-before-fork': ({ request, ours }) =>
    errorMatches(ours, /transaction type not supported: (blob|setcode) tx/) && !isAtHead(request.params),
  'order-of-checks': ({ geth, ours }) =>
    errorMatches(ours, /^both gasPrice and (authorizationList|blobVersionedHashes) specified$/) ||
    errorMatches(geth, /^insufficient gas to process all authorizations$/) ||
    (geth.error !== undefined &&
      errorMatches(ours, /^blob transaction of type create$|^EIP-7702 transaction cannot be used/)),
  'fee-race': ({ request, geth, ours, by }) =>
    by === 'gateway' &&
    request.method === 'eth_feeHistory' &&
    [geth, ours].every(({ result }) => result != null) &&
    isDeepStrictEqual(withoutFeesAtForks(geth.result), withoutFeesAtForks(ours.result)),
  'memory-address': ({ geth, ours }) =>
    [geth, ours].every((one) => errorMatches(one, /empty withdrawals operation list/)),
  'newer-checks': ({ request, geth, ours }) =>
    errorMatches(
      ours,
      /^maxFeePerBlobGas specified without|'yParity' field must|are not valid before London/,
    ) ||
    (request.method === 'eth_simulateV1' &&
      errorMatches(ours, /^invalid argument 0: (unknown field|keys) "/)) ||
    (request.method === 'eth_simulateV1' &&
      errorMatches(geth, /^invalid argument 0: /) &&
      errorMatches(ours, /^invalid argument 0: json: cannot unmarshal (?!.*simOpts)/)),
  'override-code': ({ geth, ours }) =>
    errorMatches(ours, /^block override "\w+" is not supported|has both 'state' and 'stateDiff'$/) &&
    geth.error?.message === ours.error?.message,
  'priced-access-list': (responses) => {
    const { request, geth, ours } = responses
    const withoutHash = ({ error }: RpcReply): unknown => error?.message?.replace(/0x[\da-f]{64}/, '')
    if (request.method === 'eth_createAccessList')
      return errorMatches(ours, /^failed to apply transaction/) && withoutHash(geth) === withoutHash(ours)
    const typeOf = ({ result }: RpcReply): unknown => (result as { tx?: Node } | undefined)?.tx?.['type']
    return request.method === 'eth_fillTransaction' && typeOf(geth) === '0x0' && typeOf(ours) === '0x1'
  },
  'parity-tracer': ({ geth }) => JSON.stringify(geth).includes('parityTracer is not defined'),
  'trace-form': (responses) => isSameTrace(responses, [inOlderForm]),
  'failed-deposit': (responses) => isSameTrace(responses, [inOlderForm, withoutFailedDeposit]),
} satisfies Record<string, (responses: ResponsePair) => boolean>

/**
 * Returns true for a call at the head without a time override. All transaction types are active there, so
 * none may be rejected.
 */
function isAtHead(params: unknown): boolean {
  const [, selector = 'latest'] = params as readonly unknown[]
  return ['latest', 'safe', 'finalized'].includes(selector as string) && !/"time":/i.test(jsonText(params))
}

type Node = Record<string, unknown>
/** Rewrites one object of a trace, after its children have been rewritten. */
type Edit = (node: Node) => Node

/** Returns true if both traces are equal after the edits. */
function isSameTrace({ request, geth, ours }: ResponsePair, edits: readonly Edit[]): boolean {
  const edited = (value: unknown): unknown => {
    if (Array.isArray(value)) return value.map(edited)
    if (typeof value !== 'object' || value === null) return value
    const node = Object.fromEntries(Object.entries(value).map(([key, member]) => [key, edited(member)]))
    return edits.reduce((each, edit) => edit(each), node)
  }
  if (!request.method.startsWith('debug_trace')) return false
  const theirs = edited(geth) as RpcReply
  const own = edited(ours) as RpcReply
  if (/"limit":[1-9]/.test(jsonText(request.params))) {
    // Shorter hex words let one more step fit under the limit.
    const lengths = stepsIn(own).map(({ length }) => length)
    for (const [i, steps] of stepsIn(theirs).entries()) if (steps.length - 1 === lengths[i]) steps.pop()
  }
  for (const [i, steps] of stepsIn(own).entries()) alignHalts(stepsIn(theirs)[i] ?? [], steps)
  return isDeepStrictEqual(theirs, own)
}

/**
 * Gives op-geth's halting steps the newer form. op-geth reports their cost and storage, and has an error only if
 * the instruction failed before it started to execute. It also names opcodes alike in all forks, and shows the refund
 * after an SSTORE.
 */
function alignHalts(theirs: Node[], own: readonly Node[]): void {
  for (const [i, step] of theirs.entries()) {
    const { op, refund } = own[i] ?? step
    if (op === 'PREVRANDAO' || String(op).endsWith('not defined')) step['op'] = op
    if (op !== 'SSTORE') continue
    if (refund === undefined) delete step['refund']
    else step['refund'] = refund
  }
  for (const [i, { error }] of own.entries())
    if (error !== undefined && theirs[i] !== undefined)
      theirs[i] = { error, ...theirs[i], gasCost: 0, storage: null }
}

function stepsIn({ result }: RpcReply): Node[][] {
  const traces = Array.isArray(result) ? result.map((one: Node) => one['result']) : [result]
  return traces.map((trace) => ((trace as Node | undefined)?.['structLogs'] ?? []) as Node[])
}

const NO_CODE = /^0x(0{64}|c5d2460186f7233c927e7db2dcc703c0e500b653ca82273b7bfad8045d85a470)$/

/**
 * Converts to op-geth's format: hex words in steps have no 0x prefix, a diff omits empty code and its hash, and
 * the logs of erc7562Tracer have no index.
 */
function inOlderForm(node: Node): Node {
  const bare = (value: unknown): unknown => JSON.parse(JSON.stringify(value ?? null).replaceAll('"0x', '"'))
  if ('pc' in node) return { ...node, storage: bare(node['storage']), memory: bare(node['memory']) }
  if ('usedOpcodes' in node && 'logs' in node)
    return { ...node, logs: (node['logs'] as Node[]).map((log) => without(log, ['index'])) }
  if (NO_CODE.test(String(node['codeHash'])))
    return without(node, node['code'] === '0x' ? ['code', 'codeHash'] : ['codeHash'])
  if (!('post' in node)) return node
  const { pre, post } = node as Record<'pre' | 'post', Record<string, Node>>
  const unchanged = Object.keys(post).filter((address) => isDeepStrictEqual(post[address], {}))
  return { pre: without(pre, unchanged), post: without(post, unchanged) }
}

/** Except for callTracer, op-geth's tracers do not detect a deposit that failed before execution. */
function withoutFailedDeposit(node: Node): Node {
  if (isDeepStrictEqual(node['structLogs'], []) && node['returnValue'] === '0x')
    return without(node, ['failed'])
  const isFailed =
    node['error'] === 'failed deposit transaction' || (node['action'] as Node)?.['callType'] === 'stop'
  return isFailed && 'action' in node ? without(node, ['action', 'error', 'result', 'type']) : node
}

/** Two goroutines write each inner entry: one with its block's fee, and one with the fee that the parent's rules predict. */
function withoutFeesAtForks(history: unknown): Node {
  const { oldestBlock, baseFeePerGas, baseFeePerBlobGas, ...rest } = history as Node
  const isAtFork = (number: number): boolean => number % BLOCKS_PER_FORK === 0 && number <= LAST_FORK_BLOCK
  const steady = (fees: unknown = []) =>
    (fees as unknown[]).filter(
      (_, i, { length }) => i === 0 || i === length - 1 || !isAtFork(Number(oldestBlock) + i),
    )
  return { ...rest, oldestBlock, fees: [steady(baseFeePerGas), steady(baseFeePerBlobGas)] }
}

function without(node: Node, keys: readonly string[]): Node {
  return Object.fromEntries(Object.entries(node).filter(([key]) => !keys.includes(key)))
}
