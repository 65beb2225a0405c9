/**
 * The threads that prefetch for a master's executor or a replica's applier (decision 56). They start when they
 * are first needed: one to recover senders, and all of them once the process has to read pages from disk. The
 * pool only saves time, so a thread that fails is logged and not replaced.
 */
import { availableParallelism } from 'node:os'
import { encodeBlock } from '#chain/block/block-rlp.ts'
import type { Delta } from '#chain/delta/delta.ts'
import { configText } from '#chain/fork/later-forks.ts'
import type {
  PrefetchRequest,
  PrefetchThreadData,
  PrefetchMethods,
} from '#service/prefetch/workers/prefetch.ts'
import { messageOf } from '#lib/fault.ts'
import type { Scope } from '#lib/scope.ts'
import type { Logger } from '#io/logger.ts'
import type { BlockPrefetch } from '#master/execute/prefetch.ts'
import { ThreadPool } from '#runtime/thread-pool.ts'

/** They mostly wait for the disk, so they may outnumber the cores. */
const THREADS_MAX = 8
const THREADS_PER_CORE = 2
/** A thread's garbage dies with each transaction. V8 would use several times as much. */
const YOUNG_MB = 16
/** For fewer transactions or changed keys, waking a thread takes about as long as it saves. */
const ITEMS_MIN = 32
/**
 * Major page faults per block that count as reading from disk. They cost about 100 ms on an SSD. With
 * far fewer, executing each block twice delays it more than they do.
 */
const FAULTS_MIN = 1_000
/** The weight of a block in the moving average of faults. Busy and quiet blocks alternate. */
const NEWEST_WEIGHT = 1 / 8
/** Unfinished requests of one thread. A thread that is this far behind cannot help. */
const QUEUED_MAX = 2

export class PrefetchPool {
  readonly #log: Logger
  readonly #scope: Scope
  readonly #threads: ThreadPool<PrefetchMethods>
  readonly #failed = new Set<number>()
  readonly #size = Math.min(THREADS_MAX, THREADS_PER_CORE * availableParallelism())
  #faults: number | undefined
  #faultsPerBlock = 0
  #wasCold = false

  /** @param scope stops the threads, which have the store open until then */
  constructor({ dataPath, snapshots }: PrefetchThreadData['store'], log: Logger, scope: Scope) {
    this.#log = log
    this.#scope = scope
    this.#threads = new ThreadPool({
      name: 'prefetch',
      entry: new URL('./workers/prefetch.ts', import.meta.url),
      size: this.#size,
      data: (): Omit<PrefetchThreadData, 'port'> => ({ store: { dataPath, snapshots } }),
      resourceLimits: { maxYoungGenerationSizeMb: YOUNG_MB },
      onFailure: (index, error) => {
        this.#failed.add(index)
        log.warn('prefetch thread failed; blocks may take longer', { reason: messageOf(error) })
      },
    })
    scope.defer(() => this.#threads.stop())
  }

  /** Prefetches for a block that is about to be executed. */
  readonly block = ({ block, config, transactions, memory }: BlockPrefetch): void => {
    if (transactions < ITEMS_MIN) return
    const isCold = this.#isCold()
    if (!isCold && !('rlp' in block && availableParallelism() > 1)) return
    const raw = 'rlp' in block ? block : { header: block.header, rlp: encodeBlock(block) }
    const request = {
      kind: 'block',
      block: raw,
      chainConfig: configText(config.json),
      memory,
      isCold,
    } as const
    for (let i = 0; i < (isCold ? this.#size : 1); i++) this.#send(i, request)
  }

  /** Prefetches the trie rows for a delta that is about to be applied. */
  readonly trie = ({ accounts, slots, cleared }: Delta): void => {
    if (accounts.count + slots.count < ITEMS_MIN || !this.#isCold()) return
    for (let part = 0; part < this.#size; part++)
      this.#send(part, {
        kind: 'trie',
        delta: { accounts, slots, cleared, codes: [] },
        part,
        parts: this.#size,
      })
  }

  /** The count includes the faults of the prefetch threads, so it stays high for as long as they are useful. */
  #isCold(): boolean {
    const faults = process.resourceUsage().majorPageFault
    this.#faultsPerBlock += NEWEST_WEIGHT * (faults - (this.#faults ?? faults) - this.#faultsPerBlock)
    this.#faults = faults
    const isCold = this.#faultsPerBlock >= FAULTS_MIN
    if (isCold && !this.#wasCold)
      this.#log.info('store is read from disk; prefetching its pages', { threads: this.#size })
    this.#wasCold ||= isCold
    return isCold
  }

  #send(index: number, request: PrefetchRequest): void {
    if (this.#scope.signal.aborted || this.#failed.has(index)) return
    const thread = this.#threads.at(index)
    // The thread that does the real work meets the same malformed block or unreadable store, and reports it.
    if (thread.openCalls < QUEUED_MAX) thread.request('prefetch', request).catch(() => {})
  }
}
