/**
 * Simulates the sealed state history of three replicas on a chain with reorgs, while they are killed and lose power.
 * The first keeps all history and is never damaged. The others also change their windows, and suffer flipped bits and
 * lost files.
 *
 * No replica may ever yield a wrong state or wrong changes. Once the faults end, each must serve its whole window, from
 * merged segments, and keep no other file. Finally, one must find and replace a segment with wrong values.
 */
import * as fc from 'fast-check'
import { assert } from '#base/lib/assert.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { Horizon } from '#base/lib/options.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { Feed, headAt, partsOf } from '#replica/sync/testing/feed.ts'
import { createRunner, type Driver } from '#sim/scenario/run-seed.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import type { World } from '#sim/world/world.ts'
import type { Chunk } from '#store/chunks/chunk.ts'
import { chunkName } from '#store/chunks/manifest.ts'
import { openStore } from '#store/open-store.ts'
import { withView } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { changesOf, type Command, command, FIRST_NUMBER, Model } from '#store/testing/state-model.ts'
import { HistoryReplica, SEGMENT_BLOCKS } from './replica.ts'

const BLOCKS = 420
const BLOCK_MS = 250
const FINALITY_BLOCKS = 6
const FAULT_MS = { min: 300, max: 4_000 }
const SAMPLE_MS = 400
/** Several idle surveys, and the time for which unused chunks are kept. */
const RECOVERY_MS = 120_000
const ALL: Horizon = { kind: 'all' }
const WINDOWS: readonly Horizon[] = [
  ALL,
  ...[130, 170, 260].map((blocks) => ({ kind: 'blocks', blocks }) as const),
]

export const HISTORY_WORLDS = {
  replicas: (world: World, drive: Driver) => new HistoryWorld(world).run(drive),
}

class HistoryWorld {
  readonly #world: World
  readonly #random: Prng
  readonly #counts: Record<string, number> = {}

  readonly #model = new Model()
  /** A store that seals nothing, which the model builds its chain on. */
  readonly #reference = openStore(memoryKeyValue(), { compress: noCompression })
  readonly #feed = new Feed(this.#model.builder)
  /** The changes that a block may have. */
  #blocks: readonly Extract<Command, { kind: 'apply' }>[] = []

  readonly #replicas: HistoryReplica[] = []
  /** The replicas that may fail a read, or lack a part of their window, until they have recovered. */
  readonly #impaired = new Set<HistoryReplica>()
  /** What the scrub is going to find. */
  readonly #flipped: (() => void)[] = []

  constructor(world: World) {
    this.#world = world
    this.#random = world.random.child('history')
    this.#reference.initialise(this.#model.builder.identity, this.#model.builder.genesis)

    const deps = {
      world,
      feed: this.#feed,
      replicas: this.#replicas,
      count: (what: string) => this.#count(what),
    }
    for (const [i, window] of [ALL, this.#random.pick(WINDOWS), this.#random.pick(WINDOWS)].entries())
      this.#replicas.push(new HistoryReplica(`replica-${i}`, window, deps))
  }

  async run(drive: Driver): Promise<Record<string, number>> {
    const { scheduler } = this.#world
    const { runUntil } = createRunner(this.#world, drive)
    const faultsMs = BLOCKS * BLOCK_MS
    const repeat = (nextMs: () => number, act: () => unknown): void => {
      act()
      if (scheduler.nowMs() < faultsMs) scheduler.after(nextMs(), undefined, () => repeat(nextMs, act))
    }

    const drawn = await fc.sample(command, { numRuns: BLOCKS, seed: this.#world.seed % 2 ** 31 })
    this.#blocks = drawn.filter((one) => one.kind === 'apply')
    await this.#feed.begin()
    for (const { process } of this.#replicas) process.start()
    repeat(
      () => BLOCK_MS,
      () => this.#grow(),
    )
    repeat(
      () => this.#random.between(FAULT_MS.min, FAULT_MS.max),
      () => this.#injectFault(),
    )
    repeat(
      () => SAMPLE_MS,
      () => this.#sample(),
    )
    await runUntil(faultsMs + 2 * FAULT_MS.max)

    for (const report of this.#flipped) report()
    await runUntil(faultsMs + RECOVERY_MS)
    this.#checkAllRecovered()

    await this.#falsify(runUntil)
    this.#checkAllRecovered()
    return this.#counts
  }

  /**
   * Gives a replica a wrong segment with valid checksums. In turn for consecutive seeds, it finds that by comparing with a
   * peer, or by its weekly check while it is alone.
   */
  async #falsify(runUntil: (untilMs: number) => Promise<void>): Promise<void> {
    const { scheduler, seed } = this.#world
    const wait = () => runUntil(scheduler.nowMs() + RECOVERY_MS)
    const [first, victim, other] = this.#replicas as [HistoryReplica, HistoryReplica, HistoryReplica]

    // Only a peer with the same window has the same segments.
    victim.window = ALL
    victim.process.killAndRestart('gets another window')
    await wait()
    const isAlone = seed % 2 === 0
    for (const { process } of isAlone ? this.#replicas : [victim, other]) process.kill('is stopped')
    await victim.falsify()

    victim.process.setClock(1, 8 * 86_400_000)
    victim.process.start()
    await wait()
    if (isAlone)
      this.#check(victim, 'P1', (view) => {
        assert(view.historyFrom >= view.prunedTo, 'history that has failed its check is not served')
        assert(
          victim.sharedStatus?.conditions().includes('history/damaged') === true,
          'wrong history is reported',
        )
      })

    for (const { process } of [first, other]) process.start()
    await wait()
  }

  #checkAllRecovered(): void {
    for (const replica of this.#replicas)
      this.#check(replica, 'live', (view) => this.#checkRecovered(replica, view))
  }

  #count(what: string): void {
    this.#counts[what] = 1 + (this.#counts[what] ?? 0)
  }

  /** Adds a block, now and then after a reorg. */
  async #grow(): Promise<void> {
    const model = this.#model
    const height = model.outcome().frames.length
    const depth = height > FINALITY_BLOCKS && this.#random.chance(0.15) ? this.#random.between(1, 4) : 0
    if (depth > 0) this.#count('reorgs')

    for (let i = 0; i < depth; i++) model.run(this.#reference, { kind: 'undo' })
    for (let i = 0; i <= depth; i++) model.run(this.#reference, this.#random.pick(this.#blocks))

    const { frames } = model.outcome()
    const parts = frames.slice(-1 - depth).flatMap((frame) => partsOf(frame))
    await this.#feed.publish('m1', ...parts, headAt(frames.at(-1) as Frame, frames.at(-FINALITY_BLOCKS)))
  }

  #injectFault(): void {
    const random = this.#random
    const any = random.pick(this.#replicas)
    const fragile = random.pick(this.#replicas.slice(1))
    const later = (act: () => void): void =>
      void this.#world.scheduler.after(random.between(50, FAULT_MS.max), undefined, act)
    const restart = ({ process }: HistoryReplica, reason: string): void => {
      process.kill(reason)
      later(() => process.start())
    }

    const faults = {
      kills: () => restart(any, 'is killed'),
      'kills at a write': () => {
        any.faults.killAtCommit = 0.05
        later(() => (any.faults.killAtCommit = 0))
      },
      'power cuts': () => {
        restart(any, 'loses power')
        any.disk.crash()
        any.files.crash(random)
        this.#impaired.add(any)
      },
      'flipped bits': () => this.#flipBit(fragile),
      'lost files': () => {
        restart(fragile, 'loses files')
        const share = random.pick([0.1, 1])
        for (const name of fragile.files.objects.keys())
          if (random.chance(share)) fragile.files.objects.delete(name)
        this.#impaired.add(fragile)
      },
      'changed windows': () => {
        restart(fragile, 'gets another window')
        fragile.window = random.pick(WINDOWS)
        this.#impaired.add(fragile)
      },
    }

    const [name, inject] = random.pick(Object.entries(faults))
    this.#count(name)
    inject()
  }

  #flipBit(replica: HistoryReplica): void {
    if (replica.files.objects.size === 0) return
    const [name, { content }] = this.#random.pick([...replica.files.objects])
    const at = this.#random.between(0, content.length - 1)
    content[at] = (content[at] as number) ^ (1 << this.#random.between(0, 7))

    this.#world.trace.line(replica.process.name, `has a flipped bit in ${name}`)
    this.#impaired.add(replica)
    this.#flipped.push(() => replica.damaged.add(name))
  }

  #sample(): void {
    for (const replica of this.#replicas.filter(
      ({ process, sharedStatus }) => process.isUp() && sharedStatus?.isReady(),
    ))
      this.#check(replica, 'P1', (view) => {
        const isImpaired = this.#impaired.has(replica)
        if (view.catchingUpTo !== undefined) return
        if (!isImpaired || replica === this.#replicas[0]) this.#checkWindow(replica, view)

        try {
          this.#compare(view, this.#random.between(view.historyFrom, view.heads.head.number))
        } catch (error) {
          if (!isImpaired || faultCode(error) !== 'history/unavailable') throw error
          this.#count('refused reads')
        }
      })
  }

  #check(replica: HistoryReplica, invariant: 'P1' | 'live', check: (view: StoreView) => void): void {
    try {
      if (this.#world.violation() === undefined) withView(replica.reader(), check)
    } catch (error) {
      this.#world.violate(invariant, `${replica.process.name}: ${messageOf(error)}`)
    }
  }

  /** Compares the state after a block, and the changes of the next one. */
  #compare(view: StoreView, number: number): void {
    this.#model.compareAt(view, number)
    if (number < view.prunedTo) this.#count('reads of sealed state')

    withView(this.#reference, (reference) => {
      const hash = view.hashAt(number + 1)
      if (hash === undefined || hash !== reference.hashAt(number + 1)) return
      const [ours, expected] = [view, reference].map((one) => JSON.stringify(changesOf(one, number + 1)))
      assert(ours === expected, `the changes of block ${number + 1} are those of its frame`)
    })
  }

  /** Checks that a replica serves its whole window, and returns its start. */
  #checkWindow({ window }: HistoryReplica, { heads, historyFrom }: StoreView): number {
    const wanted = Math.max(FIRST_NUMBER, window.kind === 'blocks' ? heads.head.number - window.blocks : 0)
    assert(historyFrom <= wanted, `state is served from block ${wanted}, and not only from ${historyFrom}`)
    return wanted
  }

  #checkRecovered(replica: HistoryReplica, view: StoreView): void {
    const { files, window, sharedStatus } = replica
    const { head } = view.heads
    const wanted = this.#checkWindow(replica, view)
    assert(
      head.hash === withView(this.#reference, ({ heads }) => heads.head.hash),
      'the replica is at the head',
    )
    for (let number = view.historyFrom; number <= head.number; number++) this.#compare(view, number)

    const conditions = sharedStatus?.conditions().filter((code) => code.startsWith('history/'))
    assert(conditions?.length === 0, `no condition is left, but there is ${conditions}`)
    assert(view.prunedTo >= head.number - 130, 'the rows of sealed blocks are deleted')

    const chain = view.sealedChain()
    assert(
      chain.every(({ last }) => last.number > wanted),
      'segments outside the window are pruned',
    )
    assert(window.kind !== 'all' || chain.length < BLOCKS / SEGMENT_BLOCKS / 3, 'segments are merged')

    const chunksOf = (hash: string): Chunk[] =>
      JSON.parse(fromUtf8(files.readAll(chunkName(hash)) as Uint8Array))
    const used = new Set(
      chain.flatMap(({ index }) => [index, ...chunksOf(index.hash)].map(({ hash }) => hash)),
    )
    assert(files.list('segments').length === chain.length, 'every segment is served')
    assert(files.list('chunks').length === used.size, 'unused chunks are deleted')
  }
}
