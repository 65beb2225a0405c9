/** Rewrites forwarded calls into the form that the node accepts, according to its profile. */
import type { RpcOutcome } from '#master/client/calls.ts'
import { composeAccountInfo } from '#ethereum/rpc/dialect/account-info.ts'
import { classifyError } from '#ethereum/rpc/dialect/client-errors.ts'
import type { ClientProfile } from './profile.ts'

type Request = (method: string, params: readonly unknown[]) => Promise<RpcOutcome>

const HASH = /^0x[0-9a-f]{64}$/i
const BODY_FIELDS = ['size', 'transactions', 'uncles', 'withdrawals']
const NOT_FOUND: RpcOutcome = { error: { code: -32000, message: 'header not found' } }

/** The methods that some nodes lack, each with a function that derives it from other methods. */
const DERIVED = new Map<string, (request: Request, params: readonly unknown[]) => Promise<RpcOutcome>>([
  ['eth_getAccountInfo', accountInfo],
  [
    'eth_getHeaderByHash',
    (request, [hash]) => request('eth_getBlockByHash', [hash, false]).then(withoutBody),
  ],
  [
    'eth_getHeaderByNumber',
    (request, [tag]) => request('eth_getBlockByNumber', [tag, false]).then(withoutBody),
  ],
])

/**
 * Creates a function that sends a call through `request`, under the node's name for the method and with its kind of
 * block selector. Once the node has refused a method that can be derived, it is not asked for it again.
 */
export function createCallAdapter(): typeof requestAdapted {
  const refused = new Set<string>()

  return async (request, profile, [method, params]) => {
    const derive = DERIVED.get(method)
    if (derive === undefined) return requestAdapted(request, profile, [method, params])

    if (!refused.has(method)) {
      const outcome = await request(method, params)
      if ('result' in outcome || classifyError(outcome.error) !== 'unsupported') return outcome
      refused.add(method)
    }
    return derive(request, params)
  }
}

async function accountInfo(request: Request, params: readonly unknown[]): Promise<RpcOutcome> {
  const composed = await composeAccountInfo(
    (part) => request(part, params),
    (outcome) => ('result' in outcome ? outcome.result : undefined),
  )
  return 'failure' in composed ? composed.failure : composed
}

/** Turns the outcome of a request for a block into that of a request for its header. */
function withoutBody(outcome: RpcOutcome): RpcOutcome {
  if ('error' in outcome || !outcome.result) return outcome
  return {
    result: Object.fromEntries(
      Object.entries(outcome.result).filter(([name]) => !BODY_FIELDS.includes(name)),
    ),
  }
}

/**
 * Sends a call. If it names a block by hash, it is adapted to the node's profile: a witness is requested
 * under the node's name for that method, and a raw block or its receipts by number if the node accepts no
 * hash.
 */
function requestAdapted(
  request: Request,
  profile: ClientProfile | undefined,
  [method, params]: readonly [string, readonly unknown[]],
): Promise<RpcOutcome> {
  const [block] = params
  const hash = (block as { readonly blockHash?: unknown } | null | undefined)?.blockHash ?? block
  if (profile === undefined || typeof hash !== 'string' || !HASH.test(hash)) return request(method, params)

  if (method === 'debug_executionWitness' && profile.witness.kind !== 'refused')
    return request(profile.witness.method, params)

  const isByNumber =
    (method === 'debug_getRawBlock' && profile.rawBlocks === 'number') ||
    (method === 'debug_getRawReceipts' && profile.rawReceipts === 'number')
  return isByNumber ? requestByNumber(request, method, hash.toLowerCase()) : request(method, params)
}

/** Calls a method by the number of a block, which must be canonical before and after the call. */
async function requestByNumber(request: Request, method: string, hash: string): Promise<RpcOutcome> {
  const number = await canonicalNumberOf(request, hash)
  if (number === undefined) return NOT_FOUND

  const outcome = await request(method, [number])
  return (await blockOf(request, 'eth_getBlockByNumber', number))?.hash === hash ? outcome : NOT_FOUND
}

/**
 * Returns the number of a block in the node's encoding, or undefined if the block is not canonical on the
 * node.
 */
export async function canonicalNumberOf(request: Request, hash: string): Promise<unknown> {
  const number = (await blockOf(request, 'eth_getBlockByHash', hash))?.number
  if (number === undefined) return undefined
  return (await blockOf(request, 'eth_getBlockByNumber', number))?.hash === hash ? number : undefined
}

async function blockOf(request: Request, lookup: string, selector: unknown) {
  const outcome = await request(lookup, [selector, false])
  return 'result' in outcome ? (outcome.result as { number?: unknown; hash?: unknown } | null) : null
}
