/**
 * Intended differences between a gateway and geth, by their names in docs/reference/differences-from-geth.md.
 * `drover compare` and the differential tests share them. The tests add further ones, for malformed input and
 * for replicas that serve callers without a gateway.
 */

export interface RpcReply {
  readonly result?: unknown
  readonly error?: { readonly code?: unknown; readonly message?: string; readonly data?: unknown }
}

interface Exchange {
  readonly request: { readonly method: string; readonly params?: unknown }
  readonly geth: RpcReply
  readonly ours: RpcReply
}

/** Each function returns whether its difference explains two unequal replies. */
export const KNOWN_DIFFERENCES = {
  /** Each node reports its own name. */
  'client-version': ({ request }) => request.method === 'web3_clientVersion',
  /** Drover reports a served head that lags or has stopped, although the node considers itself synced. */
  syncing: ({ request, geth, ours }) =>
    request.method === 'eth_syncing' && geth.result === false && typeof ours.result === 'object',
  /** Drover and geth support different block ranges, but report them in the same format. */
  capabilities: ({ request, ours }) => request.method === 'eth_capabilities' && ours.error === undefined,
  /** Both reject a simulation in which the deposit contract emits a malformed log, each with its own message. */
  'deposit-log': ({ geth, ours }) =>
    ours.error !== undefined && geth.error?.message?.startsWith('failed to parse deposit logs') === true,
  /** Both reject the bytes passed to debug_traceBlock, each with its own decoder's message. */
  'block-rlp': ({ geth, ours }) =>
    [geth, ours].every(({ error }) => error?.message?.startsWith('could not decode block: ')),
  /** geth's own handler panics. */
  crash: ({ geth }) => geth.error?.code === -32_603 && geth.error.message === 'method handler crashed',
  /**
   * An instruction is invalid and the gas is insufficient too. geth checks the gas last, while revm checks it
   * first.
   */
  'gas-first': ({ geth, ours }) => {
    const own = messages(ours)
    return messages(geth).some(
      (message, i) =>
        /^(stack (underflow|limit reached)|invalid opcode)/.test(message) &&
        /^(out of gas$|gas required exceeds allowance)/.test(own[i] ?? ''),
    )
  },
} satisfies Record<string, (exchange: Exchange) => boolean>

/** Returns the error messages of the response and of the calls inside it. */
function messages({ error, result }: RpcReply): readonly string[] {
  if (error !== undefined) return [error.message ?? '']
  const found = JSON.stringify(result)?.matchAll(/"(?:message|error)":"([^"]*)"/g) ?? []
  return [...found].map(([, text]) => text ?? '')
}
