/**
 * Serves reads of finalized blocks while a gateway has no read lease (docs/internals/routing.md#gateway-groups).
 *
 * No reorg reaches the finalized block of the last lease, so every head that the group serves from then on
 * agrees about the blocks up to it. A call qualifies if it names each of its blocks by number, or by the hash
 * of the block or of one of its transactions. It is read at the *local head*, the newest one that this
 * gateway's own replicas have. The group may not serve that head, so the response must not reveal it.
 *
 * Invariant: a call that is served here has no block tag, and its response never reports something as absent.
 * All other calls of the batch wait for a lease as usual.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import type { Clock } from '#base/io/clock.ts'
import { collectBody } from '#base/io/net/http.ts'
import { isExplicit, type NamedHash, needOf } from '#ethereum/rpc/methods/need.ts'
import { bodyOf } from '#ethereum/rpc/server/response-texts.ts'
import { errorCodeIn, hasNullResult } from '#ethereum/rpc/server/response-error.ts'
import { hasTrait, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { RequestLimits } from './batch-execution.ts'
import type { Dispatcher, DispatchResult } from './dispatcher.ts'
import {
  type Call,
  type Calls,
  isSettled,
  mapInChunks,
  readCalls,
  type Settled,
} from '#gateway/calls/calls.ts'
import type { MethodScan } from '#gateway/calls/method-scan.ts'
import type { HeadView } from '#gateway/head/head.ts'
import { WAIT_MS } from '#gateway/routing/router.ts'

export interface FinalizedReadsDeps {
  /** The group's head. */
  readonly head: HeadView
  /** Returns the finalized block of the group's last known head, or undefined if every read needs a lease. */
  readonly finalized: () => BlockRef | undefined
  /** Dispatches at the group's head. */
  readonly leased: Dispatcher
  /** Dispatches at the local head. */
  readonly local: Dispatcher
  /** Looks up a hash on the local chain. By default that takes reads from `local`. */
  readonly numberOf?: (named: NamedHash) => number | undefined
  readonly batchCallsMax: () => number
  readonly clock: Clock
}

/** Wraps the dispatcher of a gateway in a group, so that reads of finalized blocks do not depend on its lease. */
export function withFinalizedReads(deps: FinalizedReadsDeps): Dispatcher {
  const { head, leased, clock } = deps
  return {
    dispatch(input, limits) {
      const arrivedMs = clock.nowMs()
      const finalized = deps.finalized()
      const usesLease = finalized === undefined || head.bind(arrivedMs, 0, limits.caller.burst) !== undefined
      if (usesLease) return leased.dispatch(input, limits)

      const calls = input.kind === 'calls' ? input : readCalls(input.body, deps.batchCallsMax())
      if (typeof calls === 'string') return leased.dispatch(input, limits)

      const candidates = calls.items.flatMap((item) => candidateOf(item, finalized) ?? [])
      if (candidates.length === 0) return leased.dispatch(input, limits)
      return dispatchWithoutLease({ input, calls, candidates, finalized, arrivedMs }, limits, deps)
    },
  }
}

/**
 * A call that can be served without a lease, provided that each of its hashes belongs to a finalized block.
 */
interface Candidate {
  readonly call: Call
  readonly hashes: readonly NamedHash[]
}

/** Returns undefined if a call needs a lease, whichever blocks its hashes belong to. */
function candidateOf(item: Call | Settled, finalized: BlockRef): Candidate | undefined {
  if (isSettled(item) || item.where !== 'replica' || item.notification) return undefined

  // Serve methods with a constant result too, because libraries call them when they connect.
  if (hasTrait(item.method, 'constant')) return { call: item, hashes: [] }

  const need = needOf(item)
  if (!isExplicit(need) || need.blocks.some(({ number = 0 }) => number > finalized.number)) return undefined
  return { call: item, hashes: need.blocks.flatMap(({ named }) => named ?? []) }
}

interface Body {
  readonly input: MethodScan | Calls
  readonly calls: Calls
  readonly candidates: readonly Candidate[]
  readonly finalized: BlockRef
  readonly arrivedMs: number
}

/** Serves the calls about finalized blocks at the local head, and leaves the others to wait for a lease. */
async function dispatchWithoutLease(
  { input, calls, candidates, finalized, arrivedMs }: Body,
  limits: RequestLimits,
  { head, leased, local, numberOf }: FinalizedReadsDeps,
): Promise<DispatchResult | string> {
  // First wait briefly for a lease. If the group is only switching heads, the lease arrives within a round
  // trip, and the response can then name its head as usual.
  const untilMs = Math.min(limits.untilMs, arrivedMs + WAIT_MS - (head.withoutLeaseMs?.() ?? 0))
  if (await head.wait(() => head.bind(arrivedMs, 0), untilMs, limits.caller.signal))
    return leased.dispatch(input, limits)

  // Find the calls whose hashes all belong to finalized blocks.
  const isFinalized = numberOf
    ? async (named: NamedHash) => (numberOf(named) ?? Infinity) <= finalized.number
    : createFinalityCheck(finalized, local, limits)
  const qualified = await mapInChunks(candidates, async ({ call, hashes }) =>
    (await Promise.all(hashes.map(isFinalized))).every(Boolean) ? [call] : [],
  )
  const items = qualified.flat()
  if (items.length === 0) return leased.dispatch(input, limits)

  limits.caller.explain?.(
    `no read lease: served calls about blocks up to finalized block ${finalized.number}`,
  )

  // Ignore `minBlock`, because the results hold at every later head too, and enforcing it would reveal the local head.
  const read = await local.dispatch(subsetOf(calls, items), { ...limits, minBlock: 0 })
  if (typeof read === 'string') return read

  const answers = new Map<Call | Settled, Settled>()
  for (const [i, call] of items.entries()) {
    const outcome = read.outcomes?.[i]
    if (outcome !== undefined && holdsAtEveryHead(call, outcome)) answers.set(call, outcome)
  }

  // Dispatch the whole request as usual, with those calls already replaced by their responses.
  const rest = await leased.dispatch(
    { ...calls, items: calls.items.map((item) => answers.get(item) ?? item) },
    limits,
  )
  if (typeof rest === 'string') return rest

  const free = (): void => [read, rest].forEach((one) => one.free?.())
  return { ...rest, forwarded: rest.forwarded || read.forwarded, free }
}

function subsetOf({ batch }: Calls, items: readonly Call[]): Calls {
  const methods = items.map(({ method }) => method)
  return { kind: 'calls', body: bodyOf(items, batch), batch, count: items.length, methods, items }
}

/**
 * Returns a function that checks whether a hash belongs to a block up to `finalized`. It looks up each hash
 * only once.
 */
function createFinalityCheck(finalized: BlockRef, local: Dispatcher, { untilMs, caller }: RequestLimits) {
  const lookups = new Map<string, Promise<boolean>>()

  const readField = async (method: string, param: string, field: string): Promise<unknown> => {
    const call = readCalls(utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params: [param] }))) as Calls
    const { signal, callerKey } = caller
    const found = await local.dispatch(call, { minBlock: 0, untilMs, caller: { signal, callerKey } })

    if (typeof found === 'string' || found.jsons[0] === undefined) return undefined
    const bytes = await collectBody({ body: found.jsons[0] }).catch(() => undefined) // the replica failed midway
    const value: unknown = bytes && JSON.parse(fromUtf8(bytes)).result?.[field]
    found.free?.()
    return value
  }

  const lookUp = async ({ hash, by }: NamedHash): Promise<boolean> => {
    const [method, field] =
      by === 'block' ? ['eth_getHeaderByHash', 'number'] : ['eth_getTransactionReceipt', 'blockNumber']
    const number = await readField(method, hash, field)
    if (typeof number !== 'string' || !(Number(number) <= finalized.number)) return false
    if (by !== 'block') return true

    // Check that the block is canonical, because one that a reorg has removed is still found by its hash. That does not
    // apply to the transactions of such a block.
    return (await readField('eth_getHeaderByNumber', number, 'hash')) === hash.toLowerCase()
  }

  return (named: NamedHash): Promise<boolean> => {
    const key = `${named.by} ${named.hash}`
    const lookup = lookups.get(key) ?? lookUp(named)
    lookups.set(key, lookup)
    return lookup
  }
}

/**
 * Returns true if a response that was read at the local head is the same at every later head. A response that
 * reports something as absent or unavailable is not, and it may also name the local head.
 */
function holdsAtEveryHead({ method }: Call, { json, retryLater, isMissing }: Settled): boolean {
  if (json === undefined || retryLater || isMissing || hasNullResult(json)) return false

  // Trust an error only for a method that can be forwarded, where missing data sets `isMissing`. For any other method,
  // the replica reports missing data as an ordinary error.
  return methodOf(method)?.forwarded === true || errorCodeIn(json) === undefined
}
