/**
 * Restores the history of snapshots: the blocks from before the feed. A snapshot lists them in segments of
 * consecutive blocks, each with an index of its chunks.
 *
 * A running replica reads the history chunk by chunk during backfill, its background download of old blocks.
 * The replica therefore serves in the meantime, takes only what `--block-history` asks for, and keeps no copy
 * of the chunks. `drover snapshot restore` instead stores the history before the replica starts.
 */
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { Logger } from '#base/io/logger.ts'
import { chunksOf, framesOf, newestOfEachFeed } from '#cluster/snapshot/repository/history.ts'
import type { Repository } from '#cluster/snapshot/repository/repository.ts'
import type { ProgressCallback } from '#cluster/snapshot/repository/verify.ts'
import type { Chunk } from '#store/chunks/chunk.ts'
import type { Manifest, Run, Segment } from '#store/chunks/manifest.ts'
import { withView, type Store } from '#store/store.ts'
import { storeBlocks } from './rebase.ts'

/** Interval at which the list of snapshots is read again, after which damaged chunks are tried again too. */
const RELIST_MS = 600_000
/** How long backfill waits for unreachable storage before it turns to other replicas and the node. */
const OUTAGE_MS = 300_000
const RETRY_MS = 5_000

interface SnapshotBlocksDeps {
  readonly repository: Repository
  /** Returns the store's chain id in decimal. */
  readonly chainId: () => string
  readonly clock: Pick<Clock, 'nowMs'>
  readonly log: Logger
}

/** Reads old blocks from the snapshots in a repository. Calls must not overlap. */
export class SnapshotBlocks {
  readonly #deps: SnapshotBlocksDeps
  #snapshots: readonly Pick<Manifest, 'blocks' | 'history'>[] = []
  #listedMs = Number.NEGATIVE_INFINITY
  /** Hashes of the chunks that are damaged, or whose blocks failed verification. */
  readonly #unusable = new Set<string>()

  /** The last segment index and the last chunk that were read, cached because backfill reads consecutive blocks. */
  #index: { readonly hash: string; readonly run: Run } | undefined
  #chunk: { readonly hash: string; readonly frames: Map<number, Uint8Array> } | undefined

  /** While the storage is unreachable: when the outage began, and when to try again. */
  #outage: { readonly sinceMs: number; readonly retryMs: number } | undefined

  constructor(deps: SnapshotBlocksDeps) {
    this.#deps = deps
  }

  /**
   * Reads up to `count` encoded frames, from block `newest` down. They are not verified, and the caller
   * should call `reject` if they turn out to be invalid, so that their chunk is skipped.
   *
   * @returns `pending` during a short outage of the storage, and undefined if no snapshot has that block
   */
  async read({ newest, count }: { readonly newest: number; readonly count: number }) {
    const { clock } = this.#deps
    const mayTry = clock.nowMs() >= (this.#outage?.retryMs ?? Number.NEGATIVE_INFINITY)
    if (mayTry) {
      try {
        const found = await this.#find(newest)
        this.#outage = undefined
        if (found === undefined) return undefined

        const frames = Array.from({ length: count }, (_, i) => found.frames.get(newest - i)).filter(
          (frame) => frame !== undefined,
        )
        const reject = (): void => {
          this.#unusable.add(found.hash)
        }
        return { frames, reject }
      } catch (error) {
        if (!(error instanceof Fault)) throw error
        this.#recordOutage(error)
      }
    }

    const outageMs = clock.nowMs() - (this.#outage?.sinceMs ?? 0)
    return outageMs < OUTAGE_MS ? ('pending' as const) : undefined
  }

  /** Schedules the next attempt after a failed read: soon at first, and rarely once the outage has lasted long. */
  #recordOutage(fault: Fault): void {
    const { clock, log } = this.#deps
    const sinceMs = this.#outage?.sinceMs ?? clock.nowMs()
    if (this.#outage === undefined)
      log.warn('cannot read old blocks from snapshots: retrying', { reason: fault.message })

    const pauseMs = clock.nowMs() - sinceMs < OUTAGE_MS ? RETRY_MS : RELIST_MS
    this.#outage = { sinceMs, retryMs: clock.nowMs() + pauseMs }
  }

  /** Returns the frames of an intact chunk that contains a block, or undefined if no snapshot has one. */
  async #find(number: number) {
    const { repository, clock } = this.#deps
    if (clock.nowMs() - this.#listedMs >= RELIST_MS) await this.#list()

    const hasBlock = ({ first, last }: Chunk): boolean => Number(first) <= number && number <= Number(last)
    for (const { blocks, history = [] } of this.#snapshots) {
      // Search the segments that contain the block, and then `blocks`, the chunks with the snapshot's blocks
      // from after the feed's start.
      const segments = history.filter((one) => one.first <= number && number <= one.last.number)
      for (const part of [...segments, blocks]) {
        const run = 'index' in part ? await this.#unlessDamaged(part.index, () => this.#chunksOf(part)) : part
        const chunk = run?.find(hasBlock)
        if (chunk === undefined) continue

        const found = await this.#unlessDamaged(chunk, async () => {
          if (this.#chunk?.hash !== chunk.hash)
            this.#chunk = { hash: chunk.hash, frames: await framesOf(chunk, repository) }
          return this.#chunk
        })
        if (found?.frames.has(number)) return found
      }
    }

    this.#chunk = undefined
    return undefined
  }

  async #list(): Promise<void> {
    const { found, faults } = await this.#deps.repository.list()
    const fault = faults.find(({ code }) => code === 'snapshot/storage')
    if (fault !== undefined && found.length === 0) throw fault

    this.#snapshots = newestOfEachFeed(found, this.#deps.chainId()).map(({ blocks, history }) => ({
      blocks,
      history,
    }))
    this.#listedMs = this.#deps.clock.nowMs()
    this.#unusable.clear()
  }

  async #chunksOf(segment: Segment): Promise<Run> {
    const { hash } = segment.index
    if (this.#index?.hash !== hash)
      this.#index = { hash, run: await chunksOf(segment, this.#deps.repository) }
    return this.#index.run
  }

  /** Reads a chunk with `read`. Returns undefined if the chunk is damaged, and skips it from then on. */
  async #unlessDamaged<T>(
    { hash }: { readonly hash: string },
    read: () => Promise<T>,
  ): Promise<T | undefined> {
    if (this.#unusable.has(hash)) return undefined
    return read().catch((error: unknown) => {
      if (faultCode(error) !== 'snapshot/damaged') throw error
      this.#deps.log.warn('skipping a damaged chunk of old blocks: run drover snapshot verify', {
        reason: messageOf(error),
      })
      this.#unusable.add(hash)
      return undefined
    })
  }
}

/**
 * Stores a snapshot's history below the store's oldest block, down to its first block or to one that it
 * lacks. Each chunk is checked against its hash, and each block against the parent hash of its child.
 *
 * @throws Fault snapshot/damaged, snapshot/unproven, snapshot/storage, store/*
 */
export async function restoreHistory(
  { history = [] }: Pick<Manifest, 'history'>,
  deps: {
    readonly store: Store
    readonly repository: Repository
    readonly compress: Compressor
    readonly clock: Pick<Clock, 'nowMs' | 'sleep'>
    readonly step: ProgressCallback
    readonly signal: AbortSignal
  },
): Promise<void> {
  const { store, repository, step } = deps
  const next = (): number => withView(store, ({ chainFrom }) => chainFrom - 1)
  const commit: Parameters<typeof storeBlocks>[1]['commit'] = (change) => store.commit(change) > 0
  const newest = next()
  const oldest = history[0]?.first ?? 0

  // Work downwards, one segment at a time. `next` returns the block just below the store's oldest one, and so
  // falls as chunks are stored.
  for (let number = newest; ; number = next()) {
    const segment = history.find(({ first, last }) => first <= number && number <= last.number)
    if (segment === undefined) return
    for (const chunk of (await chunksOf(segment, repository)).toReversed()) {
      await step('restoring block history', (newest - next()) / (newest + 1 - oldest))
      await storeBlocks({ blocks: [chunk] }, { ...deps, commit }, deps.signal)
    }
    if (next() === number) throw new Fault('snapshot/unproven', `snapshot's history lacks block ${number}`)
  }
}
