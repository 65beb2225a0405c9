/**
 * Fetches witnesses ahead and keeps them on disk while a master is behind its node. A node builds the witness of a block
 * only while it retains the parent's state, and it imports blocks faster than a master proves them.
 *
 * The *prover* is the code that needs the witness of the master's next block. To spare the node (P11 in
 * docs/internals/promises.md), prefetching requests one witness at a time, and only while the prover has no
 * request of its own in flight. It pauses while the spools (its temporary files) are full. Witnesses are
 * looked up by block hash, so a reorg only wastes some.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Witness } from '#ethereum/chain/block/witness.ts'
import type { Clock } from '#base/io/clock.ts'
import { createProblemLog, type Logger, type ProblemLog } from '#base/io/logger.ts'
import type { Spool, Spools } from '#base/io/storage/spools.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { LinkReader, LinkWriter } from '#cluster/link/codec/bytes.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchRef } from '#master/client/fetch.ts'
import { fetchWitness, type WitnessMethod, type WitnessOutcome } from '#master/client/fetch-witness.ts'
import { masterLimits } from '#master/limits.ts'
import { createNotify } from '#base/lib/notify.ts'
import { isTimeout } from '#master/client/calls.ts'

/**
 * Prefetching starts once the master is more than this many blocks behind. A master always fetches that many
 * blocks ahead into memory.
 */
const LAG_BLOCKS_MIN = 8
const POLL_INTERVAL_MS = 100
const RETRY = { minMs: POLL_INTERVAL_MS, maxMs: 5_000 }
/** Time for the node to finish a witness whose request has timed out. */
const TIMEOUT_PAUSE_MS = 60_000
/**
 * The number of the prover's latest requests that are remembered, so that they are not prefetched again. The
 * prover has far fewer in flight.
 */
const REQUESTED_MAX = 64

export interface PrefetchDeps {
  readonly client: ExecutionClient
  /** The connection for witnesses. */
  readonly heavy: ExecutionClient
  readonly spools: Pick<Spools, 'create' | 'write' | 'readAll' | 'drop'>
  readonly clock: Clock
  readonly log: Logger
}

/** How far a master is behind, in block numbers. */
export interface Backlog {
  /** The last block that this master has proven. */
  readonly proven: number
  /** The feed's head. Up to there, a master can do without witnesses. */
  readonly published: number
  /** The node's head. */
  readonly head: number
  /** The node's method that returns witnesses. Undefined unless blocks are being proven with them. */
  readonly method: WitnessMethod | undefined
}

/** Supplies the witness prover, from disk if `run` has fetched the witness already. */
export class WitnessPrefetcher {
  readonly #deps: PrefetchDeps
  readonly #noSpace: ProblemLog
  readonly #changed = createNotify()

  /** The witnesses that are on disk. */
  readonly #onDisk = new Map<BlockHash, { readonly number: number; readonly spool: Spool }>()
  /** The witness that is in flight, or that waits for disk space. */
  #pending: { readonly block: BlockRef; readonly outcome: Promise<WitnessOutcome> } | undefined
  /** The last block that needs no further request. Prefetching continues with its child. */
  #lastHandled: BlockRef | undefined

  /** The blocks whose witnesses the prover has requested most recently. */
  #requested: BlockHash[] = []
  /** The number of the prover's requests that are in flight. */
  #proverRequests = 0

  constructor(deps: PrefetchDeps) {
    this.#deps = deps
    this.#noSpace = createProblemLog(deps.log, {
      message: 'no disk space for more witnesses; the node may prune the state that this master still needs',
      resolved: 'fetching witnesses ahead again',
    })
  }

  /** Returns the prefetched witness of a block, or else the outcome of `request`, which asks the node. */
  async get(hash: BlockHash, request: () => Promise<WitnessOutcome>): Promise<WitnessOutcome> {
    // Ask the node first on a retry, because the prefetched witness may have been wrong.
    const isRetry = this.#requested.includes(hash)
    if (!isRetry) this.#requested = [...this.#requested.slice(1 - REQUESTED_MAX), hash]
    const prefetched = isRetry ? undefined : await this.#read(hash)
    if (prefetched !== undefined) return prefetched

    // Pause prefetching, and let its request finish before sending this one.
    this.#proverRequests++
    await this.#pending?.outcome.catch(() => {}) // `run` logs the error
    const outcome = await request().finally(() => this.#proverRequests--)

    // If the node has not provided the witness, fall back to a prefetched one, even on a retry.
    return 'witness' in outcome ? outcome : ((await this.#read(hash)) ?? outcome)
  }

  /** Wakes `run`, which sleeps while the master keeps up. Call it whenever the backlog may have grown. */
  wake(): void {
    this.#changed.notify()
  }

  /** Prefetches whenever the master is behind, until the signal is aborted. */
  async run(backlog: () => Backlog, signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#deps
    const backoff = new Backoff(RETRY)

    while (!signal.aborted) {
      const result = await this.#step(backlog()).catch(async (error: unknown) => {
        if (!(error instanceof Fault)) throw error
        log.debug('cannot fetch a witness ahead', { reason: error.message })

        // Skip a block whose request has timed out, and pause, because the node may still be building its
        // witness.
        if (isTimeout(error)) this.#lastHandled = this.#pending?.block
        this.#pending = undefined
        if (isTimeout(error)) await clock.sleep(TIMEOUT_PAUSE_MS, signal)
        return 'failed'
      })

      // Continue at once after progress. Otherwise sleep until `wake` if nothing is left to do, or else poll.
      const { head, proven } = backlog()
      const isDone = head - proven <= LAG_BLOCKS_MIN && this.#onDisk.size === 0 && this.#pending === undefined
      if (result === 'advanced') backoff.reset()
      else if (isDone) await this.#changed.wait(signal)
      else await clock.sleep(result === 'idle' ? POLL_INTERVAL_MS : backoff.nextMs(), signal)
    }
  }

  /**
   * Fetches and stores at most one witness. Returns `advanced` if prefetching has moved past a block, `idle`
   * if there is nothing to fetch now, and `failed` if the node has refused the witness or it could not be
   * written.
   */
  async #step({ proven, published, head, method }: Backlog): Promise<'advanced' | 'idle' | 'failed'> {
    // Drop the witnesses of the blocks that have been proven.
    for (const [hash, { number }] of this.#onDisk) if (number <= proven) this.#drop(hash)
    if (this.#pending && this.#pending.block.number <= proven) this.#pending = undefined

    if (this.#pending === undefined) {
      // Only the blocks above both the proven one and the feed's head need a witness.
      const after = Math.max(proven, published)
      const isFarBehind = head - after > LAG_BLOCKS_MIN
      if (method === undefined || !isFarBehind) return 'idle'

      const isFull = this.#onDisk.size >= masterLimits.prefetchedWitnessesMax.value
      const hasReachedNodeHead = this.#lastHandled?.number === head
      if (isFull || hasReachedNodeHead || this.#proverRequests > 0) return 'idle'

      // Check for requests of the prover again, because one may start while the next block is looked up.
      const block = await this.#nextBlock(after)
      if (block === undefined || this.#proverRequests > 0) return 'idle'

      // Skip a block whose witness is on disk already, or that the prover has requested itself.
      if (this.#onDisk.has(block.hash) || this.#requested.includes(block.hash)) {
        this.#lastHandled = block
        return 'advanced'
      }

      this.#pending = { block, outcome: fetchWitness(this.#deps.heavy, block.hash, method) }
    }

    return this.#settle(this.#pending.block, await this.#pending.outcome)
  }

  /**
   * Returns the next block to prefetch, which is the child of `#lastHandled`. If `#lastHandled` has been reorged or is not
   * above block `after`, it starts over above that block.
   */
  async #nextBlock(after: number): Promise<BlockRef | undefined> {
    const { client } = this.#deps
    const last = this.#lastHandled
    if (last !== undefined && last.number > after) {
      const next = await fetchRef(client, last.number + 1)
      if ((await fetchRef(client, last.number))?.hash === last.hash) return next
    }
    return fetchRef(client, after + 1)
  }

  /**
   * Stores the pending witness and moves past its block. The witness stays pending if there is no disk space.
   * A block whose witness the node has refused is skipped, because the master has other ways to prove it.
   */
  async #settle(block: BlockRef, outcome: WitnessOutcome): Promise<'advanced' | 'failed'> {
    if ('witness' in outcome && !(await this.#keep(block, outcome.witness))) return 'failed'

    this.#pending = undefined
    this.#lastHandled = block
    return 'witness' in outcome ? 'advanced' : 'failed'
  }

  /** Writes a witness to disk, and returns false if that fails. */
  async #keep({ number, hash }: BlockRef, witness: Witness): Promise<boolean> {
    const { spools } = this.#deps
    let reason = 'they have reached their limit, or the disk its floor'
    try {
      const spool = spools.create()
      this.#onDisk.set(hash, { number, spool })
      if (await spools.write(spool, encodeWitness(witness))) {
        this.#noSpace.resolved()
        return true
      }
    } catch (error) {
      reason = messageOf(error) // a disk error is only logged, because the master can do without prefetching
    }

    this.#drop(hash)
    this.#noSpace.report({ block: number, reason })
    return false
  }

  /** Returns a block's witness from the pending request or from disk, or undefined if it has not been prefetched. */
  async #read(hash: BlockHash): Promise<WitnessOutcome | undefined> {
    if (this.#pending?.block.hash === hash) {
      const outcome = await this.#pending.outcome.catch(() => undefined) // `run` logs the error
      return outcome && 'witness' in outcome ? outcome : undefined
    }

    const spool = this.#onDisk.get(hash)?.spool
    try {
      return spool && { witness: decodeWitness(await this.#deps.spools.readAll(spool)) }
    } catch (error) {
      this.#deps.log.warn('cannot read a prefetched witness; requesting it again', {
        error: messageOf(error),
      })
      this.#drop(hash)
      return undefined
    }
  }

  #drop(hash: BlockHash): void {
    const spool = this.#onDisk.get(hash)?.spool
    this.#onDisk.delete(hash)
    if (spool !== undefined) this.#deps.spools.drop(spool)
  }
}

function encodeWitness({ state, codes, headers }: Witness): Uint8Array {
  const out = new LinkWriter()
  for (const list of [state, codes, headers]) {
    out.u32(list.length)
    for (const bytes of list) out.sized(bytes)
  }
  return out.done()
}

function decodeWitness(bytes: Uint8Array): Witness {
  const reader = new LinkReader(bytes)
  const list = (): Uint8Array[] => Array.from({ length: reader.u32() }, () => reader.sized())
  return { state: list(), codes: list(), headers: list() }
}
