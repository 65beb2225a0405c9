/**
 * Keeps the newest served head on disk, so that a gateway that restarts serves nothing below it, even if the feed and
 * the nodes have lost blocks in the same power cut (docs/decisions/0094).
 *
 * Two files are overwritten alternately, which costs one `fdatasync` and leaves the other file intact if a
 * write is torn. Each write ends with a zero byte, because the rest of a longer, earlier write may follow it.
 *
 * Invariant: a head is on disk before it is served, unless the disk fails or takes longer than `SYNC_WAIT_MS`.
 */
import { sameHead } from '#ethereum/chain/block/decided-head.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import { createProblemLog, type Logger } from '#base/io/logger.ts'
import type { Disk, DiskFile } from '#base/io/storage/disk.ts'
import { decodeChecked, encodeChecked } from '#base/io/storage/checked-file.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import { type GroupHead, raiseTo } from './leases/messages.ts'
import { readOrDamaged } from '#base/io/storage/unreadable.ts'

const FILES = ['served-head.0', 'served-head.1']
/**
 * How long a head waits for the disk before it is served anyway, so that a slow disk does not stall it. This
 * is well below the 250 ms for which a group's coordinator waits for each gateway when it moves the head.
 */
const SYNC_WAIT_MS = 100

/** The content of one file. The file with the higher `sequence` is the newer one. */
interface Saved {
  readonly sequence: number
  readonly head: GroupHead
}

interface Deps {
  readonly disk: Disk
  readonly clock: Clock
  readonly log: Logger
  readonly scope: Scope
}

/** Saves each head before it is served, and restores the last one of the previous run. */
export class DurableHead {
  readonly #files: readonly DiskFile[]
  readonly #deps: Deps
  readonly #problem: ReturnType<typeof createProblemLog>
  readonly #restored: GroupHead | undefined

  /** The callbacks of `save` that wait for the current write. */
  readonly #waiting: (() => void)[] = []
  #sequence: number
  #newest: GroupHead | undefined
  #writing: Promise<void> | undefined
  /**
   * Limits the wait for the disk. Undefined while nothing is being written, or after that limit has passed.
   */
  #timer: Timer | undefined

  /** Reads the files, and keeps them open until the scope closes. @throws Fault disk/* */
  static async open(deps: Deps): Promise<DurableHead> {
    const { disk, scope, log } = deps
    const files: DiskFile[] = []
    let newest: Saved | undefined

    for (const name of FILES) {
      const bytes = (await readOrDamaged(disk, name)) ?? new Uint8Array()
      const json = decodeChecked(bytes.subarray(0, Math.max(0, bytes.indexOf(0))))
      const saved = json === undefined ? undefined : (JSON.parse(json) as Saved)

      if (saved === undefined && bytes.length > 0)
        log.warn('ignoring a damaged copy of the served head', { file: name })
      if (saved !== undefined && saved.sequence > (newest?.sequence ?? 0)) newest = saved

      const file = await disk.open(name)
      scope.defer(() => file.close())
      files.push(file)
    }

    await disk.syncDirectory()
    return new DurableHead(files, newest, deps)
  }

  private constructor(files: readonly DiskFile[], saved: Saved | undefined, deps: Deps) {
    this.#files = files
    this.#deps = deps
    this.#restored = saved?.head
    this.#sequence = saved?.sequence ?? 0
    this.#problem = createProblemLog(deps.log, {
      job: 'served-head',
      message:
        'cannot save the served head; it may move back if the feed loses records while this gateway is down',
      resolved: 'saved the served head',
    })
    deps.scope.defer(() => this.#writing)

    if (saved)
      deps.log.info('restored the served head', { feed: saved.head.feed, block: saved.head.head.number })
  }

  /** Returns the last head of the previous run, if it belongs to this feed. */
  restored(feed: string | undefined): GroupHead | undefined {
    return this.#restored?.feed === feed ? this.#restored : undefined
  }

  /**
   * Calls `then` once this head or a later one is on disk, which may be at once, or after `SYNC_WAIT_MS`.
   * Callbacks run in the order of the calls.
   */
  save(head: GroupHead, then: () => void): void {
    const newest = this.#newest
    const next = raiseTo(head, newest ?? head)
    if (newest === undefined || !sameHead(newest, next)) {
      this.#newest = next
      this.#writing ??= this.#writeNewest()
    }

    if (this.#timer === undefined) then()
    else this.#waiting.push(then)
  }

  /** Writes the newest head, and again if a newer one arrives meanwhile. Then it runs the waiting callbacks. */
  async #writeNewest(): Promise<void> {
    this.#timer = this.#deps.clock.after(SYNC_WAIT_MS, () => this.#release())

    let head: GroupHead | undefined
    while (head !== this.#newest) {
      head = this.#newest as GroupHead
      await this.#write({ sequence: this.#sequence + 1, head })
    }

    this.#writing = undefined
    this.#release()
  }

  /** Writes one file. A disk fault is logged, and not thrown. */
  async #write(saved: Saved): Promise<void> {
    const file = this.#files[saved.sequence % FILES.length] as DiskFile
    try {
      await file.write(0, [encodeChecked(JSON.stringify(saved)), Uint8Array.of(0)])
      await file.sync()
      this.#sequence = saved.sequence
      this.#problem.resolved()
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      this.#problem.report({ error: error.message })
    }
  }

  /** Ends the wait for the disk, and runs the waiting callbacks. */
  #release(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    for (const then of this.#waiting.splice(0)) then()
  }
}
