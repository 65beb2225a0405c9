/**
 * Intended differences between a gateway and geth, by their names in docs/reference/differences-from-geth.md.
 * `drover compare` and the differential tests share them. The tests add further ones, for malformed input and
 * for replicas that serve callers without a gateway.
 */
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'

export interface RpcReply {
  readonly result?: unknown
  readonly error?: { readonly code?: unknown; readonly message?: string; readonly data?: unknown }
}

type Fields = Readonly<Record<string, unknown>>

interface Exchange {
  readonly request: { readonly method: string; readonly params?: unknown }
  readonly geth: RpcReply
  readonly ours: RpcReply
}

/** Each function returns whether its difference explains two unequal replies. */
export const KNOWN_DIFFERENCES = {
  /** Each node reports its own name. */
  'client-version': ({ request, geth, ours }) =>
    request.method === 'web3_clientVersion' && [geth, ours].every(({ result }) => typeof result === 'string'),
  /** Drover reports a served head that lags or has stopped, although the node considers itself synced. */
  syncing: ({ request, geth, ours }) =>
    request.method === 'eth_syncing' && geth.result === false && isPlainObject(ours.result),
  /** Drover and geth support different block ranges, but report them in the same format. */
  capabilities: ({ request, geth, ours }) =>
    request.method === 'eth_capabilities' && [geth, ours].every(({ result }) => isPlainObject(result)),
  /** Both reject a simulation in which the deposit contract emits a malformed log, each with its own message. */
  'deposit-log': ({ geth, ours }) =>
    /^failed to parse deposit logs/.test(geth.error?.message ?? '') &&
    /deposit/.test(ours.error?.message ?? ''),
  /** Both reject the bytes passed to debug_traceBlock, each with its own decoder's message. */
  'block-rlp': ({ geth, ours }) =>
    [geth, ours].every(({ error }) => error?.message?.startsWith('could not decode block: ')),
  /** geth's own handler panics. */
  crash: ({ geth, ours }) =>
    geth.error?.code === -32_603 &&
    geth.error.message === 'method handler crashed' &&
    ours.error?.code !== -32_603,
  /**
   * An instruction is invalid and the gas is insufficient too. geth checks the gas last, while revm checks it
   * first.
   */
  'gas-first': ({ geth, ours }) =>
    isGasFirst(geth.error, ours.error) ||
    (geth.result != null && isEqualButForGasFirst(geth.result, ours.result)),
} satisfies Record<string, (exchange: Exchange) => boolean>

/** The fields of a call frame, a step or a simulated call that follow from the cause of its halt. */
const OF_HALT = ['error', 'gasCost', 'outOfGas']

/** Returns true if geth's error names an invalid instruction, and Drover's the lack of gas. */
function isGasFirst(theirs: unknown, ours: unknown): boolean {
  const textOf = (error: unknown): string => String((error as Fields | undefined)?.['message'] ?? error)
  return (
    /^(stack (underflow|limit reached)|invalid opcode|bad instruction|out of stack)/i.test(textOf(theirs)) &&
    /^(out of gas$|gas required exceeds allowance)/i.test(textOf(ours))
  )
}

/** Returns true if two results differ at most in such errors. A trace nests at most 1,024 calls. */
function isEqualButForGasFirst(theirs: unknown, ours: unknown): boolean {
  if (Array.isArray(theirs) && Array.isArray(ours))
    return theirs.length === ours.length && theirs.every((item, i) => isEqualButForGasFirst(item, ours[i]))
  if (!isPlainObject(theirs) || !isPlainObject(ours)) return theirs === ours

  const a = theirs as Fields
  const b = ours as Fields
  const ignored = isGasFirst(a['error'], b['error']) ? OF_HALT : []
  return Object.keys({ ...a, ...b }).every(
    (name) => ignored.includes(name) || isEqualButForGasFirst(a[name], b[name]),
  )
}
