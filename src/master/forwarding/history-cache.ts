/**
 * The history cache: the node's results about finalized blocks, for all gateways and replicas. Identical
 * calls in flight are coalesced.
 *
 * A block counts as finalized if the sender of the call, the feed and the node all agree that it is
 * (status/shared-finality.ts). The cache must therefore know a call's *location*, the numbers of the blocks
 * that it reads. If a call names a hash, that number comes from a replica that knows the block, from an
 * earlier result, or from the call's own result.
 *
 * Invariant: an entry is served only in the *finality epoch* in which its call was sent, and only while the
 * node's profile says that it still has the data. A new epoch begins when the node's finalized blocks may
 * have changed, as after a reconnect. history-rules.ts decides which results are *permanent*, and so may be
 * stored at all.
 */
import type { Clock } from '#base/io/clock.ts'
import { Generations } from '#base/lib/generations.ts'
import {
  type HistoryMark,
  type MasterResponse,
  writeMasterResponse,
} from '#cluster/link/codec/master-status.ts'
import type { Caller } from '#cluster/link/requests.ts'
import { SingleFlight } from '#cluster/link/single-flight.ts'
import { classifyError, isIndependentOfHead, isMissingData } from '#ethereum/rpc/dialect/client-errors.ts'
import { keyOf } from '#ethereum/rpc/methods/cache-rules.ts'
import { type NamedHash, type Need, needOf } from '#ethereum/rpc/methods/need.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import { numberNamedBy, type Outcome } from '#ethereum/rpc/client/revealed-head.ts'
import type { BlockRange } from '#ethereum/rpc/server/size-errors.ts'
import { masterLimits } from '#master/limits.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import {
  type HistoryCall,
  isAbsent,
  mayBeIncomplete,
  resourcesBehind,
  retains,
  suggestsRewind,
} from './history-rules.ts'
import type { TrackedStatus } from './status-tracker.ts'

/** The share of the cache that maps hashes to block numbers. */
const HASHES_SHARE = 1 / 8
/** The largest share of the cached responses that a single one may take. */
const ENTRY_SHARE = 1 / 8
/**
 * The lifetime of entries about a block that is known only by its hash. Such a block may be on a side chain, which geth
 * deletes about this long after finality.
 */
const PROVISIONAL_MS = 60_000
/** The methods whose result is a block. */
const RETURNS_BLOCK = /^eth_get(Block|Header)By/
/** The methods whose result, or each item of it, names a transaction and its block. */
const RETURNS_POSITIONS = /^(eth_get(BlockReceipts|Transaction|Logs)|trace_(block|transaction|filter)$)/

export interface HistoryDeps {
  readonly client: () => Pick<TrackedStatus, 'finality' | 'profile' | 'clientNumber'> | undefined
  readonly clock: Clock
  readonly metrics: Pick<MasterMetrics, 'historyReads' | 'historyCacheBytes'>
}

/** The numbers of the blocks that a call reads. */
interface Location {
  readonly range: BlockRange
  /** When the location expires. Infinity if the blocks are known to be canonical. */
  readonly expiresAtMs: number
}

interface Entry extends Location {
  readonly response: MasterResponse
  /** The data that the node must still have for the entry to be served. */
  readonly resources: readonly Need['resource'][]
}

/** One call, from its arrival to its response. */
export interface Read extends HistoryCall, Need {
  /** The finality epoch in which the call arrived. */
  readonly epoch: number | undefined
  /**
   * The newest block that the caller, the feed and the node had all finalized when the call arrived, or -1.
   */
  readonly finalized: number
  /** Undefined while the block of the call's hash is unknown. */
  location: Location | undefined
  /** The response, once it is known to be valid for every identical call. */
  entry?: Entry
}

export class HistoryCache {
  readonly #deps: HistoryDeps

  readonly #entries: Generations<Entry>
  readonly #locations: Generations<Location>
  readonly #flights = new Map<string, SingleFlight<Entry>>()
  #epoch: number | undefined

  constructor(deps: HistoryDeps, bytesMax = masterLimits.historyCacheBytesMax.value) {
    this.#deps = deps
    this.#entries = new Generations((1 - HASHES_SHARE) * bytesMax, ({ response }) => response.json.length)
    this.#locations = new Generations(HASHES_SHARE * bytesMax, () => 0)
  }

  /**
   * Begins a call. Returns undefined if the call bypasses the cache, because it does not name all the blocks
   * that it reads.
   *
   * @param call.finalized the newest block that is finalized for the caller
   */
  open(call: HistoryCall & { readonly finalized: number; readonly blockNumber?: unknown }): Read | undefined {
    const { method, params, blockNumber } = call
    const read = needOf(call, { numberOf: () => (typeof blockNumber === 'number' ? blockNumber : undefined) })
    if ((read.range ?? read.named) === undefined) return undefined

    const finality = this.#finality()
    const finalized = Math.min(finality?.number ?? -1, call.finalized || -1)
    const location = read.range
      ? { range: read.range, expiresAtMs: Infinity }
      : this.#fresh(this.#locations.get(hashKey(read.named as NamedHash)))
    return { ...read, method, params, epoch: finality?.epoch, finalized, location }
  }

  /** Returns true if a call is about finalized blocks, or may turn out to be. */
  mayBeFinal({ location, finalized }: Read): boolean {
    return (location?.range.to ?? 0) <= finalized
  }

  /** Returns the response from the cache or from an identical call in flight, or else what `send` returns. */
  async serve(
    read: Read,
    caller: Caller,
    send: (caller: Caller) => Promise<RpcResponse>,
  ): Promise<RpcResponse> {
    if (!this.mayBeFinal(read)) return send(caller)

    const { historyReads } = this.#deps.metrics
    const key = this.#keyOf(read)
    // Also try the key with the hash, because the block may not have been known to be canonical when its
    // entry was stored.
    const keys = [key, ...(read.named ? [keyOf(read)] : [])]
    const cached = keys.map((one) => this.#entries.get(one)).find((entry) => this.#fits(entry, read))
    if (cached !== undefined) {
      historyReads.add(1, { result: 'hit' })
      return toLinkResponse(cached.response)
    }

    const running = keys.map((one) => this.#flights.get(one)).find(Boolean)
    if (running !== undefined) {
      const entry = await running.join(caller)
      if (entry === 'left' || entry === undefined || !this.#fits(entry, read)) return send(caller)
      historyReads.add(1, { result: 'shared' })
      return toLinkResponse(entry.response)
    }

    const flight = new SingleFlight<Entry>(caller)
    this.#flights.set(key, flight)
    try {
      return await send(flight)
    } finally {
      this.#flights.delete(key)
      flight.complete(read.entry)
    }
  }

  /**
   * Finds the block of a call that names an unknown hash, and stores it in `read.location`.
   *
   * @param lookUp asks the node for the block's number. It is given only if the caller needs that number
   * anyway.
   * @throws the errors of `lookUp`
   */
  async locate(
    read: Read,
    { result, error }: Outcome,
    lookUp: ((named: NamedHash) => Promise<number | undefined>) | undefined,
  ): Promise<void> {
    const { named, method } = read
    if (named === undefined || read.location !== undefined) return

    // Skip the lookup if the response shows that the node has not found the hash, or is an error that does
    // not depend on any block.
    const hasNoBlock = error
      ? isMissingData(classifyError(error)) || isIndependentOfHead(error)
      : isAbsent(method, result)
    if (hasNoBlock) return

    const number = numberNamedBy(method, result) ?? (await lookUp?.(named))
    if (number === undefined) return

    // Keep the location of a transaction forever, because nodes index only canonical blocks. A block found by
    // its own hash may not be canonical.
    const expiresAtMs = named.by === 'transaction' ? Infinity : this.#deps.clock.nowMs() + PROVISIONAL_MS
    read.location = { range: { from: number, to: number }, expiresAtMs }
    if (this.#isFinal(read)) this.#locations.set(hashKey(named), read.location)
  }

  /**
   * Takes the node's response to a call, and decides how far it can be reused.
   *
   * The response is *final* if the call is about finalized blocks only, unless it suggests that the node has
   * lost those blocks. A final response is shared with identical calls in flight. It is also cached if it is
   * a permanent result, the node has the data behind it, and it is not too large.
   *
   * @param response undefined if it is spooled, and so can be neither cached nor shared
   * @returns `isFinal` if the response is valid at every head, so that the node's head needs no check. `mark`
   * tells the gateway that the response is final (`fetched`), or that it may lack data which this node has
   * pruned (`incomplete`).
   */
  settle(
    read: Read,
    outcome: Outcome,
    response: MasterResponse | undefined,
  ): { readonly isFinal: boolean; readonly mark: HistoryMark | undefined } {
    const { location, method } = read
    const { result, error } = outcome
    const client = this.#deps.client()
    if (location === undefined || client?.profile === undefined) return { isFinal: false, mark: undefined }

    const { from } = location.range
    const has = (resource: Need['resource']): boolean => retains(client, resource, from)

    // Decide whether the result may lack data that this node has pruned, and that another node may still
    // have. A block that is missing above the finalized one does not count, because this node may not have
    // reached it yet. The result of a spooled response is wrapped in a list, to be checked like one.
    const mayBeTooNew = from > read.finalized && isAbsent(method, result)
    const isCanonical = location.expiresAtMs === Infinity
    const isIncomplete =
      error === undefined &&
      !mayBeTooNew &&
      mayBeIncomplete(read, response ? result : [result], { client, from, isCanonical })

    // Do not treat the response as final if it suggests that the node has lost blocks which it should have.
    const isFinal = this.#isFinal(read) && !(suggestsRewind(method, outcome) && has('blocks'))
    if (!isFinal) return { isFinal, mark: isIncomplete ? 'incomplete' : undefined }

    this.#deps.metrics.historyReads.add(1, { result: 'miss' })
    const mark = isIncomplete ? 'incomplete' : 'fetched'
    if (response === undefined) return { isFinal, mark }

    // Share the response with identical calls in flight.
    const shared = { ...response, history: isIncomplete ? ('incomplete' as const) : ('cached' as const) }
    read.entry = { ...location, response: shared, resources: [] }

    // Cache it too, if it is permanent and the node has the data behind it. `resourcesBehind` lists the kinds
    // of data, such as receipts, that a result comes from, and returns undefined if the result is not
    // permanent.
    const resources = error === undefined ? resourcesBehind(read, result) : undefined
    if (resources?.every(has)) {
      this.#learnHashes(read, result)
      if (response.json.length <= ENTRY_SHARE * this.#entries.bytesMax)
        this.#entries.set(this.#keyOf(read), { ...read.entry, resources })
    }

    this.#reportSize()
    return { isFinal, mark }
  }

  /**
   * Records the block numbers of the hashes in a result, so that a later call that names one of them needs no
   * lookup. Does so only if the call's blocks are known to be canonical, which is when its location never
   * expires.
   */
  #learnHashes({ method, location }: Read, result: unknown): void {
    if (location?.expiresAtMs !== Infinity) return

    const learn = (by: NamedHash['by'], hash: unknown, blockNumber: unknown): void => {
      const number = Number(blockNumber ?? Number.NaN)
      const isInRange = number >= location.range.from && number <= location.range.to
      if (typeof hash !== 'string' || !isInRange) return

      const key = hashKey({ by, hash: hash.toLowerCase() })
      if (this.#locations.get(key)?.expiresAtMs !== Infinity)
        this.#locations.set(key, { range: { from: number, to: number }, expiresAtMs: Infinity })
    }

    const items = [result].flat() as readonly (Readonly<Record<string, unknown>> | null)[]
    if (RETURNS_BLOCK.test(method)) {
      const { hash, number, transactions } = items[0] ?? {}
      learn('block', hash, number)
      for (const one of Array.isArray(transactions) ? transactions : [])
        learn('transaction', one?.hash ?? one, number)
    } else if (RETURNS_POSITIONS.test(method)) {
      for (const item of items) {
        learn('block', item?.['blockHash'], item?.['blockNumber'])
        learn('transaction', item?.['transactionHash'], item?.['blockNumber'])
      }
    }
  }

  /** Returns a call's cache key. If it names a hash whose block is known to be canonical, the key uses that block's number. */
  #keyOf(read: Read): string {
    const { named, location } = read
    return keyOf(read, named && location?.expiresAtMs === Infinity ? location.range.from : undefined)
  }

  /**
   * Returns whether an entry may be served for a call: the call's epoch is still current, the node still has
   * the data, the blocks are finalized for this call too, and the entry has not expired.
   */
  #fits(entry: Entry | undefined, read: Read): boolean {
    const client = this.#deps.client()
    if (entry === undefined || client === undefined || client.finality?.epoch !== read.epoch) return false

    const { range, resources } = entry
    const isRetained = resources.every((resource) => retains(client, resource, range.from))
    return isRetained && range.to <= read.finalized && this.#fresh(entry) !== undefined
  }

  /** Returns a location unless it has expired. */
  #fresh(location: Location | undefined): Location | undefined {
    return location !== undefined && this.#deps.clock.nowMs() < location.expiresAtMs ? location : undefined
  }

  /** Returns whether a call is known to be about finalized blocks only, and its epoch is still the current one. */
  #isFinal(read: Read): boolean {
    return read.location !== undefined && this.mayBeFinal(read) && this.#finality()?.epoch === read.epoch
  }

  /** Returns the current finality. If its epoch has changed, clears the cache first. */
  #finality(): TrackedStatus['finality'] {
    const finality = this.#deps.client()?.finality
    if (finality !== undefined && finality.epoch !== this.#epoch) {
      this.#epoch = finality.epoch
      this.#entries.clear()
      this.#locations.clear()
      this.#reportSize()
    }
    return finality
  }

  #reportSize(): void {
    this.#deps.metrics.historyCacheBytes.set(this.#entries.bytes + this.#locations.bytes)
  }
}

/** Wraps the response to one call for the link. */
export function toLinkResponse(response: MasterResponse): RpcResponse {
  return { batch: false, items: [{ kind: 'responded', json: writeMasterResponse(response) }] }
}

function hashKey({ by, hash }: Record<keyof NamedHash, string>): string {
  return `${by[0]}${hash}`
}
