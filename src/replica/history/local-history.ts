/**
 * A replica's own sealed history. It seals settled blocks, prunes segments, and *publishes* the chain that the store
 * is to serve. These steps are short, and run apart from the long ones of keeper.ts.
 *
 * Invariant: a published chain has no hole, reaches the store's own history, and has only canonical blocks. The applier
 * deletes a block's rows only once such a chain has that block.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { TimeSlices } from '#base/io/time-slices.ts'
import type { Horizon } from '#base/lib/options.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import { putSealedSegment } from '#cluster/snapshot/repository/history.ts'
import { LOW_DISK_BYTES_MIN } from '#replica/sync/follow/history-limit.ts'
import { sealedRowsTo } from '#replica/sync/follow/state-history.ts'
import { isOutsideLength, sizeLimitOf } from '#store/sealed/window.ts'
import { bytesOf, type SealedSegment } from '#store/chunks/manifest.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { readSegment } from '#store/sealed/read-segment.ts'
import type { SealedUpdate } from '#store/sealed/sealed-marker.ts'
import {
  bottomOf,
  type Chain,
  chainBelow,
  covers,
  hashesOf,
  isInGapOf,
  topOf,
} from '#store/sealed/segment.ts'
import { type Store, type StoreWriter, withView } from '#store/store.ts'
import type { Catalog } from './catalog.ts'
import { readStoreFacts, type StoreFacts } from './store-facts.ts'

/** A history takes on older segments only up to this share of its size limit, so that pruned ones are not copied again. */
const FILLED_SHARE = 0.95

export interface HistorySettings {
  readonly window: Horizon
  /** The width of a new segment. */
  readonly segmentBlocks: number
}

/** A new list of segments for the store. `prunesTo` moves the start of the window, after it has reached its size limit. */
export type Publication = SealedUpdate & { readonly prunesTo?: number | undefined }

/** Carries a publication out, in the applier. */
export function writePublication(writer: StoreWriter, publication: Publication): void {
  writer.setSealed(publication)
  if (publication.prunesTo !== undefined) writer.pruneHistory(publication.prunesTo, 0)
}

export interface LocalHistoryDeps {
  readonly store: Pick<Store, 'view' | 'historyBytes'>
  readonly catalog: Catalog
  readonly sharedStatus: SharedStatus
  /** Has the applier commit a publication. Resolves with false if the store cannot be written now. */
  readonly publish: (publication: Publication) => Promise<boolean>
  /** Returns the free space above `--min-free-disk`, which is negative while the disk is low. */
  readonly spareBytes: () => number
  readonly clock: Clock
  readonly log: Logger
}

export class LocalHistory {
  /** True while a low disk makes the history shorter than its window. */
  isLimitedByDisk = false

  readonly #settings: HistorySettings
  readonly #deps: LocalHistoryDeps
  /** Held while a segment is sealed, and while garbage is collected. */
  readonly #files = new Semaphore(1)

  /** The blocks at which peers need a segment to end, because their own history begins there. */
  readonly #cuts = new Set<number>()
  /** The blocks whose state is being checked. Their segments are not pruned, unless the disk is low. */
  readonly #pins = new Set<{ readonly number: number }>()
  /** A served segment that differs from a peer's, and is withheld until a root check has decided. */
  #withheld: SealedSegment | undefined
  /** What the next publication must carry beside its chain. */
  #pending: Pick<Publication, 'isCorrection' | 'prunesTo'> = {}
  /** The size of the history when the disk became low. */
  #lowDiskBytes: number | undefined
  /** The generation for which the segments of earlier ones have been sorted out. */
  #generation: number | undefined

  constructor(settings: HistorySettings, deps: LocalHistoryDeps) {
    this.#settings = settings
    this.#deps = deps
  }

  facts(): StoreFacts | undefined {
    const { store, sharedStatus } = this.#deps
    return withView(store, (view) => {
      const lacksChunks = view.baseMarker() !== undefined && sharedStatus.baseProgress()?.permille !== 1_000
      const read = readStoreFacts(view, this.#settings.window)
      return read && lacksChunks ? { ...read, isVerified: false } : read
    })
  }

  /** Returns the served segments that reach the store's own history, with those of `below` that continue them. */
  chain(facts: StoreFacts, below: Chain = []): Chain {
    return chainBelow([...this.#deps.catalog.at('served'), ...below], anchorOf(facts))
  }

  /** Returns the oldest block whose state the store and such a chain yield together. */
  bottom(facts: StoreFacts, below: Chain = []): number {
    return Math.min(anchorOf(facts), bottomOf(this.chain(facts, below)))
  }

  /** Lists the segments that peers may copy. */
  offered(): SealedSegment[] {
    return this.#deps.catalog.at('served').filter((segment) => segment !== this.#withheld)
  }

  /** Returns by how much the history may grow at its old end. */
  roomBytes(): number {
    return FILLED_SHARE * (sizeLimitOf(this.#settings.window) ?? Number.POSITIVE_INFINITY) - this.#bytes()
  }

  hasRoomFor(bytes: number): boolean {
    return bytes < this.roomBytes()
  }

  /** Returns the size of the sealed history and of that in the store. */
  #bytes(): number {
    return bytesOf(this.#deps.catalog.all()) + this.#deps.store.historyBytes()
  }

  /** Seals up to a block as soon as it is settled, even if no range ends there. */
  cutAt(number: number): void {
    if (this.#cuts.size < this.#settings.segmentBlocks) this.#cuts.add(number)
  }

  pin(number: number): Disposable {
    const pin = { number }
    this.#pins.add(pin)
    return { [Symbol.dispose]: () => void this.#pins.delete(pin) }
  }

  #isPinned({ last }: SealedSegment): boolean {
    return this.#pins.values().some(({ number }) => number < last.number) && this.#deps.spareBytes() >= 0
  }

  withhold(segment: SealedSegment | undefined): void {
    this.#withheld = segment
  }

  /** Makes the next publication empty the caches of readers. */
  noteCorrection(): void {
    this.#pending = { ...this.#pending, isCorrection: true }
  }

  /** Seals at most one segment, prunes and publishes. Returns true if there may be more to seal. */
  async step(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    await this.#dropUntrusted(facts)
    await this.#pruneByAge(facts)
    await this.publish()

    const range = this.#nextRange(facts)
    if (range === undefined) {
      await this.#pruneBySize(facts)
      return false
    }

    await this.#exclusively(() => this.#seal(range, facts, signal))
    await this.publish()
    return true
  }

  /** Tells the store which segments to serve, if that has changed. */
  async publish(): Promise<void> {
    const { store, publish } = this.#deps
    const publication = withView(store, (view) => {
      const facts = readStoreFacts(view, this.#settings.window)
      if (facts === undefined) return undefined

      // A segment is published once the store has the block that shows it to be canonical.
      const canonical = this.offered().filter(({ last }) => view.hashAt(last.number) === last.hash)
      const chain = facts.isUnderRepair ? [] : chainBelow(canonical, anchorOf(facts))

      const from = Math.max(facts.windowFrom, bottomOf(chain), view.chainFrom)
      const isSame = hashesOf(chain) === hashesOf(view.sealedChain()) && !(from < (view.sealed?.from ?? 0))
      if (isSame && Object.keys(this.#pending).length === 0) return undefined
      return { chain, from: facts.windowFrom, ...this.#pending }
    })

    const pending = this.#pending
    if (publication !== undefined && (await publish(publication)) && this.#pending === pending)
      this.#pending = {}
  }

  async collectGarbage(): Promise<void> {
    const { store, catalog } = this.#deps
    await this.#exclusively(() => catalog.collectGarbage(withView(store, (view) => view.sealedChain())))
  }

  /** Returns the next blocks to seal, or undefined if none are due. */
  #nextRange(facts: StoreFacts): { readonly first: number; readonly last: number } | undefined {
    const { segmentBlocks } = this.#settings
    const chain = this.chain(facts)
    const first = (chain.length > 0 ? topOf(chain) : anchorOf(facts)) + 1

    for (const cut of this.#cuts) if (cut < first) this.#cuts.delete(cut)
    const last = Math.min(first - (first % segmentBlocks) + segmentBlocks - 1, ...this.#cuts)
    return facts.isUpgraded && facts.isVerified && last <= facts.settled ? { first, last } : undefined
  }

  async #seal(range: { first: number; last: number }, facts: StoreFacts, signal: AbortSignal): Promise<void> {
    const { store, catalog, clock, log } = this.#deps
    const slices = new TimeSlices(clock, signal)
    const builder = await readSegment(store, range, slices)

    const draft = builder.draft(facts.generation)
    const segment = await putSealedSegment(draft, builder.rows(), { repository: catalog.repository, slices })
    await catalog.put(segment, 'served')
    log.debug('sealed state history', {
      first: segment.first,
      last: segment.last.number,
      bytes: segment.bytes,
    })
  }

  /** Removes the segments that are not of this chain, and withholds those that may have a wrong value. */
  async #dropUntrusted(facts: StoreFacts): Promise<void> {
    const { store, catalog, log } = this.#deps
    if (facts.isUnderRepair) for (const segment of catalog.at('served')) await catalog.put(segment, 'suspect')

    const flag = `disputed-${facts.generation}` as const
    if (facts.isDisputed && (await catalog.flagSetAtMs(flag)) === undefined) await catalog.setFlag(flag)

    // An earlier generation's segment is of no use if that generation's masters differed. Nor is one that ends in a
    // gap, because only the frames of its own feed lead on from there.
    const dropped: SealedSegment[] = []
    if (this.#generation !== facts.generation)
      for (const segment of catalog.all().filter(({ generation }) => generation !== facts.generation)) {
        const wasDisputed = (await catalog.flagSetAtMs(`disputed-${segment.generation}`)) !== undefined
        if (wasDisputed || isInGapOf([segment], segment.last.number)) dropped.push(segment)
      }

    withView(store, (view) => {
      const isOffChain = ({ last }: SealedSegment): boolean =>
        (view.hashAt(last.number) ?? last.hash) !== last.hash
      dropped.push(...catalog.all().filter(isOffChain))
    })

    for (const segment of dropped) {
      log.warn('deleting sealed history of another branch or generation', {
        first: segment.first,
        last: segment.last.number,
      })
      await catalog.remove(segment)
      this.noteCorrection()
    }
    this.#generation = facts.generation
  }

  /** Removes the segments that have left the window's length, and those that a served one has replaced. */
  async #pruneByAge({ head }: StoreFacts): Promise<void> {
    const { catalog } = this.#deps
    const { window } = this.#settings

    // A segment that the store cannot serve yet, because it ends above the head, replaces none.
    const served = this.offered().filter(({ last }) => last.number <= head.number)
    for (const segment of catalog.all()) {
      const isOld = isOutsideLength(segment, window, head) && !this.#isPinned(segment)
      const isWider = (other: SealedSegment): boolean => covers(other, segment) && !covers(segment, other)
      const isCovered = served.some(
        catalog.stageOf(segment) === 'served' ? isWider : (one) => covers(one, segment),
      )
      if (isOld || isCovered) await catalog.remove(segment)
    }
  }

  /**
   * Removes the oldest segment while the history exceeds its size limit. On a low disk, a history that has such a limit
   * stops growing.
   */
  async #pruneBySize(facts: StoreFacts): Promise<void> {
    const { store, catalog, spareBytes } = this.#deps
    const limit = sizeLimitOf(this.#settings.window)
    const [oldest] = catalog.all().sort((a, b) => a.first - b.first)
    if (limit === undefined || oldest === undefined) return

    // Wait until the applier has deleted the rows that are sealed, because those would count twice.
    const isPruning = withView(
      store,
      (view) => view.nextMaintenanceTask() === 'prune' || sealedRowsTo(view) > view.prunedTo,
    )
    if (isPruning || oldest.last.number > facts.ownFrom || this.#isPinned(oldest)) return

    const bytes = this.#bytes()
    this.#lowDiskBytes =
      spareBytes() < 0 ? (this.#lowDiskBytes ?? Math.max(bytes, LOW_DISK_BYTES_MIN)) : undefined
    this.isLimitedByDisk &&= this.#lowDiskBytes !== undefined
    if (bytes <= limit && bytes - oldest.bytes < (this.#lowDiskBytes ?? limit)) return

    this.isLimitedByDisk = bytes <= limit
    await catalog.remove(oldest)
    this.#pending = { ...this.#pending, prunesTo: oldest.last.number }
    await this.publish()
  }

  async #exclusively(work: () => Promise<void>): Promise<void> {
    await this.#files.acquire()
    try {
      await work()
    } finally {
      this.#files.release()
    }
  }
}

/** Returns the block at which the sealed history must meet the store's own. */
function anchorOf({ ownFrom, windowFrom }: StoreFacts): number {
  return Math.max(ownFrom, windowFrom)
}
