/**
 * State sync source that reads the database file of a reth on this machine, while reth runs
 * (docs/internals/replica.md). What it reads has no proofs, so it works in three phases:
 *
 * 1. *Copying* stages the whole state, which means storing it where it is not served (stage-state.ts).
 * 2. *Hashing* compares the root of the staged state with that of a header from the feed.
 * 3. *Loading* yields the verified state in ranges, which state sync stores like those of any source.
 *
 * Bytecode is checked against its hash, and is not staged.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { reading } from '#base/io/storage/key-value.ts'
import { FIRST_KEY, isEnd } from '#store/base-state/entries.ts'
import { discardStagedState, readStagedMarker } from '#store/base-state/staged-state.ts'
import { readSyncMarker } from '#store/base-state/sync-marker.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { createThrottle } from '#store/progress/throttle.ts'
import { withView } from '#store/store.ts'
import type { Source, SourceCandidate } from '#replica/state-sync/source.ts'
import { createStagedLoader, pinHistory, shareDone } from '#replica/state-sync/staging/check.ts'
import { notReady, withSyncedState } from '#replica/state-sync/store-reads.ts'
import { findDatabase, type FoundDatabase, type RethFiles } from './find-database.ts'
import { damaged, readCommit } from './mdbx.ts'
import { type StagingDeps, stageState } from './stage-state.ts'
import { readCode } from './tables.ts'

const NAME = "reth's database"
const SEARCH_INTERVAL_MS = 10_000
const WAIT_INTERVAL_MS = 250
/** How long to wait for reth to write its database. */
const WAIT_MS_MAX = 180_000
/**
 * How many blocks may pass before reth has written one in full, which takes 16 minutes on Ethereum. By default it keeps
 * up to 50 in memory, and writes only part of the 30 before those.
 */
const UNWRITTEN_BLOCKS_MAX = 128
/** How long a replica with a partial copy stays out of the election after it has failed to read the database. */
const REJOIN_MS = 300_000
/** Complete copies with a wrong root before the source gives up. Each may take hours. */
const COPIES_MAX = 2
const LOG_EVERY_MS = 30_000

export interface RethSourceDeps extends StagingDeps {
  readonly files: RethFiles
  readonly sharedStatus: Pick<SharedStatus, 'setRethProgress' | 'setStagedFrom'>
  /** Called with the reason when a copy has had the wrong root. */
  readonly onMismatch: (reason: string) => void
  readonly clock: Clock
  readonly log: Logger
}

/**
 * The database as a candidate source. If it is not usable, opening it normally fails at once, with the
 * reason.
 */
export interface RethCandidate extends SourceCandidate {
  readonly isUsable: boolean
}

/** Finds reth's database, and offers it to the syncer as a source. */
export class RethSource {
  readonly #dutyCyclePercent: number
  readonly #deps: RethSourceDeps

  #found: FoundDatabase | undefined
  #searchedMs = Number.NEGATIVE_INFINITY
  /** The time of the last failure to read the database, or undefined once a step has succeeded. */
  #failedMs: number | undefined
  /** Since when staging has been waiting for reth or the feed, or undefined if it is making progress. */
  #waitingSinceMs: number | undefined
  /** How many blocks had followed the start of state sync at the last wait. */
  #waitedAt: number | undefined
  #wrongCopies = 0

  /** The first progress of the current run, from which the remaining time is extrapolated. */
  #start: { readonly share: number; readonly atMs: number } | undefined
  #loggedMs = Number.NEGATIVE_INFINITY

  constructor(dutyCyclePercent: number, deps: RethSourceDeps) {
    this.#dutyCyclePercent = dutyCyclePercent
    this.#deps = deps
  }

  /**
   * Returns the database as a candidate source, or undefined if there is no database or the state is
   * complete. It also publishes this replica's progress. The replicas elect one of them to read the database,
   * and prefer the one that has copied the most.
   *
   * @param isWanted returns false once another replica has been elected
   */
  candidate(isWanted: () => boolean): RethCandidate | undefined {
    const found = this.#search()
    this.#expireFailure()
    this.#report()
    if (found === undefined) return undefined

    return {
      name: `${NAME} ${found.path}`,
      isLocal: true,
      isUsable: this.#isUsable(),
      open: async (signal) => {
        if (found.fault !== undefined) throw found.fault
        if (this.#wrongCopies >= COPIES_MAX)
          throw new Fault(
            'reth-db/mismatch',
            `${COPIES_MAX} copies have had the wrong state root. Check the node's database and restart this replica, or use another source (docs/operations/full-state.md)`,
          )
        return this.#open(found.path, isWanted, signal)
      },
    }
  }

  #open(path: string, isWanted: () => boolean, signal: AbortSignal): Source {
    const { copy, clock, sharedStatus } = this.#deps
    const throttle = createThrottle(this.#dutyCyclePercent, clock, signal)

    // Yield even at a duty cycle of 100 %, because this thread must serve other members between two steps.
    const pause = (): Promise<void> => (this.#dutyCyclePercent < 100 ? throttle() : clock.sleep(0, signal))

    const stage = (preparing: () => void) =>
      this.#watched(() => this.#stage(path, { isWanted, preparing, pause, signal })).finally(() =>
        sharedStatus.setStagedFrom(undefined),
      )
    const report = () => this.#report()

    let readAt: BlockRef | undefined
    const load = createStagedLoader(copy)
    this.#start = undefined

    return {
      name: NAME,
      origin: { kind: 'staged' },
      async *ranges(from, preparing) {
        readAt ??= await stage(preparing)
        if (readAt === undefined) return
        report()
        await pause()
        yield { ...load(from), readAt }
      },
      slotCount: async () => undefined,
      codes: (hashes) => this.#watched(() => this.#codes(path, hashes, signal)),
    }
  }

  /**
   * Stages the state step by step. Returns the block at which it is verified, or undefined if another replica
   * has taken over.
   *
   * @param run.preparing is called after each step, and throws if the disk is low
   */
  async #stage(
    path: string,
    run: { isWanted(): boolean; preparing(): void; pause(): Promise<void>; readonly signal: AbortSignal },
  ): Promise<BlockRef | undefined> {
    const { files, copy, sharedStatus, clock } = this.#deps
    for (; run.isWanted(); await run.pause()) {
      // Open the file for each step, so that one which the operator has replaced is not held open.
      using file = files.open(path)

      // Do not continue a copy from other replicas, because a mismatch could then be blamed on neither source.
      if (reading(copy, readStagedMarker).peers.length > 0) discardStagedState(copy)
      const step = stageState(file, this.#deps)
      if (step.kind === 'mismatch') throw this.#discard(step.block)
      pinHistory(copy, sharedStatus)

      if (step.kind === 'waiting') {
        if (this.#waitedMs() >= WAIT_MS_MAX) throw new Fault('reth-db/behind', step.reason)
        this.#logRarely("waiting for reth's database", { path, reason: step.reason })
        // Sleep only a share of the interval, because the throttle counts the sleep as work and pauses for
        // the rest.
        await clock.sleep((WAIT_INTERVAL_MS * this.#dutyCyclePercent) / 100, run.signal)
      } else {
        this.#waitingSinceMs = undefined
        this.#failedMs = undefined
      }

      run.preparing()
      if (step.kind === 'verified') return step.block
      if (step.kind === 'moved')
        this.#logRarely("copying state from reth's database", { path, ...this.#report() })
    }
    return undefined
  }

  /** Returns how long staging has waited. Each block restarts the wait until reth must have written the first one. */
  #waitedMs(): number {
    const { store, clock } = this.#deps
    const blocks = withSyncedState(store, (view, { since }) => view.heads.head.number - since.number)

    if (blocks !== this.#waitedAt && blocks <= UNWRITTEN_BLOCKS_MAX) this.#waitingSinceMs = undefined
    this.#waitedAt = blocks
    this.#waitingSinceMs ??= clock.nowMs()
    return clock.nowMs() - this.#waitingSinceMs
  }

  /** Reads bytecode from the database, retrying while reth's commits overlap the read, and checks its hashes. */
  async #codes(path: string, hashes: readonly Uint8Array[], signal: AbortSignal): Promise<Uint8Array[]> {
    const { files, store, clock } = this.#deps
    const readAll = () => {
      using file = files.open(path)
      return readCommit(file, (commit) => hashes.map((hash) => readCode(commit, hash)))?.value
    }

    const untilMs = clock.nowMs() + WAIT_MS_MAX
    let codes = readAll()
    while (codes === undefined) {
      if (clock.nowMs() >= untilMs) throw new Fault('reth-db/behind', 'reth commits during every read')
      await clock.sleep(WAIT_INTERVAL_MS, signal)
      codes = readAll()
    }
    await clock.sleep(0, signal)

    return hashes.map((hash, i) => {
      // Fall back to the store for code that was deployed after the database's block, because the verified
      // block may be newer.
      const code =
        codes[i] ?? withView(store, (view) => view.stateAt(view.heads.head.number).code(hash)?.slice())
      if (code !== undefined && equalBytes(keccak256(code), hash)) return code
      throw damaged(`the bytecode with hash ${toHex(hash)} is missing or wrong`)
    })
  }

  /**
   * Runs `read`. If it fails because of the database, marks that as unusable, so that another replica is
   * elected.
   */
  async #watched<T>(read: () => Promise<T>): Promise<T> {
    try {
      return await read()
    } catch (error) {
      if (error instanceof Fault && error.code.startsWith('reth-db/'))
        this.#failedMs = this.#deps.clock.nowMs()
      throw error
    }
  }

  /**
   * Forgets an old failure if there is a partial copy, so that this replica can be elected again. It takes no
   * step while another one is elected, so a restart of reth could otherwise cost days of copying.
   */
  #expireFailure(): void {
    const { copy, clock } = this.#deps
    if (this.#failedMs === undefined || clock.nowMs() - this.#failedMs < REJOIN_MS) return
    if (reading(copy, readStagedMarker).readAt !== undefined) this.#failedMs = undefined
  }

  /** Discards a copy with the wrong state root. Returns the Fault that makes the syncer try again. */
  #discard(block: BlockRef): Fault {
    this.#wrongCopies++
    const reason = `copy ${this.#wrongCopies} of at most ${COPIES_MAX} does not have the state root of block ${describeBlock(block)}`
    discardStagedState(this.#deps.copy)
    this.#deps.onMismatch(reason)
    return notReady(reason)
  }

  #isUsable(): boolean {
    const isReadable = this.#found !== undefined && this.#found.fault === undefined
    return isReadable && this.#failedMs === undefined && this.#wrongCopies < COPIES_MAX
  }

  /** Returns the database, or undefined if there is none or none is needed. Searches again while it does not work. */
  #search(): FoundDatabase | undefined {
    const { files, store, clock } = this.#deps
    return withView(store, (storeView) => {
      // No database is needed if state sync has reached the last key, or if a snapshot supplies the state.
      const isComplete = isEnd(storeView.stateSyncMarker()?.next ?? FIRST_KEY)
      if (isComplete || storeView.baseMarker() !== undefined) {
        this.#found = undefined
        return undefined
      }

      const isWorking = this.#isUsable() && this.#waitingSinceMs === undefined
      if (isWorking || clock.nowMs() - this.#searchedMs < SEARCH_INTERVAL_MS) return this.#found

      this.#searchedMs = clock.nowMs()
      const { genesisHash } = storeView.identity()
      this.#found = findDatabase(files, { genesisHash, hashAt: (number) => storeView.hashAt(number) })
      return this.#found
    })
  }

  /** Updates the shared status, and returns the progress. */
  #report(): ReturnType<SharedStatus['rethProgress']> {
    const { copy, clock, sharedStatus } = this.#deps
    if (!this.#isUsable()) {
      sharedStatus.setRethProgress(undefined)
      return undefined
    }

    const share = reading(copy, (tx) =>
      shareDone(readStagedMarker(tx), readSyncMarker(tx)?.next ?? FIRST_KEY),
    )
    if (this.#start === undefined || share <= this.#start.share) this.#start = { share, atMs: clock.nowMs() }

    const done = share - this.#start.share
    const seconds = (clock.nowMs() - this.#start.atMs) / 1_000
    const progress = {
      permille: Math.min(999, Math.floor(1_000 * share)),
      secondsLeft: done > 0 ? Math.ceil((seconds * (1 - share)) / done) : 0,
    }

    sharedStatus.setRethProgress(progress)
    return progress
  }

  #logRarely(message: string, fields: Parameters<Logger['info']>[1]): void {
    const { clock, log } = this.#deps
    if (clock.nowMs() - this.#loggedMs < LOG_EVERY_MS) return
    this.#loggedMs = clock.nowMs()
    log.info(message, fields)
  }
}
