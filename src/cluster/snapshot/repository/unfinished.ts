/**
 * The saved progress of an unfinished snapshot, from which the next run of the snapshot job continues. It is
 * kept in the repository, the storage that holds snapshots, so that the next run may be on another machine.
 *
 * Wrong progress cannot lead to a wrong snapshot. A run that continues from it always ends with the full
 * check, which reads the snapshot back, recomputes its state root, and compares that with the block's header.
 */
import type { Clock } from '#base/io/clock.ts'
import { decodeChecked, encodeChecked } from '#base/io/storage/checked-file.ts'
import { Backoff } from '#base/lib/backoff.ts'
import type { Draft, Run } from '#store/chunks/manifest.ts'
import type { SavedProver } from '#store/chunks/state-root.ts'
import { collectFault, type Repository } from './repository.ts'

const NAME = 'trials/unfinished'
const FORMAT = 'unfinished-snapshot 1'
/**
 * The time between two saves. It grows, because saves get larger: late in the full check, a save lists the
 * hash of every contract's code.
 */
const SAVE_INTERVAL = { minMs: 10_000, maxMs: 600_000 }

export type Unfinished =
  /**
   * The chunks that have been written so far of a new base, the full copy of the state on which later
   * snapshots add their changes. `run` lists them in key order. They may come from several interrupted runs,
   * so each has the state of some block in `from..to`.
   */
  | {
      readonly kind: 'base'
      readonly feed: string
      readonly from: number
      readonly to: number
      readonly run: Run
    }
  /**
   * All chunks are written, and the full check is under way. `draft` is the unpublished snapshot, and
   * `prover` the progress of the check.
   */
  | { readonly kind: 'check'; readonly draft: Draft; readonly prover: SavedProver }

/** Reads the record. Returns undefined if it is missing, damaged or of another format. @throws Fault snapshot/storage */
export async function readUnfinished({ first }: Repository): Promise<Unfinished | undefined> {
  const text = decodeChecked(await first.get(NAME), FORMAT)
  return text === undefined ? undefined : JSON.parse(text)
}

/** Saves the progress of a run from time to time. A failed save costs only that progress, so it is ignored. */
export class ProgressRecord {
  /** What an earlier run has saved. */
  earlier: Unfinished | undefined
  /** Returns the progress so far, if there is any to save. */
  current: (() => Unfinished | undefined) | undefined

  readonly #repository: Repository
  readonly #clock: Pick<Clock, 'nowMs'>
  readonly #interval = new Backoff(SAVE_INTERVAL)
  #dueMs: number

  constructor(
    earlier: Unfinished | undefined,
    { repository, clock }: { readonly repository: Repository; readonly clock: Pick<Clock, 'nowMs'> },
  ) {
    this.earlier = earlier
    this.#repository = repository
    this.#clock = clock
    this.#dueMs = clock.nowMs() + this.#interval.nextMs()
  }

  async saveIfDue(): Promise<void> {
    if (this.#clock.nowMs() < this.#dueMs) return
    const progress = this.current?.()
    if (!progress) return

    this.#dueMs = this.#clock.nowMs() + this.#interval.nextMs()
    await collectFault([], this.#repository.first.put(NAME, encodeChecked(JSON.stringify(progress), FORMAT)))
  }

  /**
   * Forgets all progress. Its chunks are then deleted when the repository is next pruned, unless a snapshot
   * has them.
   */
  async discard(): Promise<void> {
    this.earlier = undefined
    this.current = undefined
    await collectFault([], this.#repository.first.remove(NAME))
  }
}
