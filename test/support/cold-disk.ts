/** A disk on which drawn pages are cold, for tests that compare the results of trial reads with warm ones. */
import type { KeyValue, ReadTx, Table, WriteTx } from '#base/io/storage/key-value.ts'
import { PageCache } from '#base/io/storage/page-cache.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'

/** Each key has its own page. Time stands still, unless a test advances `nowMs`. */
export class ColdDisk {
  readonly pageCache: PageCache
  /** `rounds` counts the waits for the disk, each of which finishes all loads in flight. */
  readonly counts = { loads: 0, rounds: 0, inFlightMax: 0, blockingReads: 0 }
  nowMs = 0
  /** While true, loads finish only in `finish`, or for a thread that blocks. */
  isStalled = false
  readonly #pages = new Map<string, number>()
  readonly #isCold = new Map<number, boolean>()
  readonly #inFlight = new Map<number, number>()
  readonly #finished: number[] = []
  #draw: (table: Table) => boolean = () => false

  constructor() {
    this.pageCache = new PageCache({
      nowMs: () => this.nowMs,
      start: (id, { offset }) => {
        this.#inFlight.set(id, offset)
        this.counts.loads++
        this.counts.inFlightMax = Math.max(this.counts.inFlightMax, this.#inFlight.size)
        if (this.#inFlight.size === 1) void Promise.resolve().then(() => this.isStalled || this.finish())
      },
      take: (mode) => {
        if (mode === 'wait') this.#arrive()
        const id = this.#finished.shift()
        return id === undefined ? undefined : { id, ms: 1 }
      },
    })
  }

  /** Makes each page cold with the probability `share`, and resets the counts. */
  evict(random: Prng, share = 1, tables?: readonly Table[]): void {
    this.#isCold.clear()
    this.#draw = (table) => (tables?.includes(table) ?? table !== 'meta') && random.chance(share)
    Object.assign(this.counts, { loads: 0, rounds: 0, inFlightMax: 0, blockingReads: 0 })
  }

  finish(): void {
    this.#arrive()
    this.pageCache.collect()
  }

  /** Puts a store on this disk. */
  mount(kv: KeyValue): KeyValue {
    return Object.assign(bound(kv), {
      pageCache: this.pageCache,
      read: () => this.#slowed(kv.read()),
      write: (change, space) => kv.write((tx) => change(this.#slowed(tx)), space),
    } satisfies Partial<KeyValue>)
  }

  #slowed<T extends ReadTx | WriteTx>(tx: T): T {
    return Object.assign(bound(tx), {
      get: (table, key) => (this.#touch(table, key), tx.get(table, key)),
      seek: (table, key) => (this.#touch(table, key), tx.seek(table, key)),
      seekBefore: (table, key) => (this.#touch(table, key), tx.seekBefore(table, key)),
      next: (table) => {
        const row = tx.next(table)
        if (row !== undefined) this.#touch(table, row.key)
        return row
      },
    } satisfies Partial<ReadTx>)
  }

  #touch(table: Table, key: Uint8Array): void {
    const name = `${table} ${toHex(key)}`
    const page = this.#pages.get(name) ?? this.#pages.size
    this.#pages.set(name, page)
    if (!this.#isCold.has(page)) this.#isCold.set(page, this.#draw(table))
    if (!this.#isCold.get(page)) return
    if (this.pageCache.trials !== undefined) this.pageCache.miss([{ file: 0, offset: page, length: 1 }])
    this.counts.blockingReads++
    this.#isCold.set(page, false)
  }

  #arrive(): void {
    if (this.#inFlight.size > 0) this.counts.rounds++
    for (const page of this.#inFlight.values()) this.#isCold.set(page, false)
    this.#finished.push(...this.#inFlight.keys())
    this.#inFlight.clear()
  }
}

/** Returns an object that inherits the bound methods of `target`, which may have private fields. */
function bound<T extends object>(target: T): T {
  const get = (_: object, name: PropertyKey): unknown => {
    const value: unknown = Reflect.get(target, name)
    return typeof value === 'function' ? value.bind(target) : value
  }
  return Object.create(new Proxy({}, { get })) as T
}
