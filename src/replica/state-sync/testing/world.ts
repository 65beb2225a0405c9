/** A test fixture: a growing chain with a snap/1 node, and replicas that copy its state in virtual time. */
import assert from 'node:assert/strict'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { SpaceClaim } from '#base/io/storage/disk-floor.ts'
import { Fault } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { type Fields, silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { encodeState, type FeedState } from '#cluster/feed/fork-choice/machine-state.ts'
import { checkSyncedState } from '#store/base-state/check-synced-state.ts'
import type { RepairMarker } from '#store/base-state/repair-marker.ts'
import { fractionBelow } from '#store/base-state/entries.ts'
import type { ChunkReader } from '#store/chunks/lookup.ts'
import { openStore } from '#store/open-store.ts'
import { encodeFeedProgress } from '#store/progress/feed-progress.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { createThrottle } from '#store/progress/throttle.ts'
import { withView } from '#store/store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createStateRequester } from '#cluster/link/codec/state-sync.ts'
import type { SyncProblem } from '#replica/state-sync/failover.ts'
import { findDumpBlock } from '#replica/state-sync/import/dump-block.ts'
import { importSource, markVerified } from '#replica/state-sync/import/import-source.ts'
import { stageDump } from '#replica/state-sync/import/stage-dump.ts'
import { runStateSyncer } from '#replica/state-sync/syncer.ts'
import { createStateServer } from '#replica/state-sync/serve/state-server.ts'
import { memberSource } from '#replica/state-sync/member-source.ts'
import { clientSource } from '#replica/state-sync/snap/client-source.ts'
import { parseEnode } from '#ethereum/devp2p/enode.ts'
import { dialSnap } from '#ethereum/devp2p/peer.ts'
import { blockToRead, ownChain, type SourceCandidate } from '#replica/state-sync/source.ts'
import { withSyncedState } from '#replica/state-sync/store-reads.ts'
import { codeOf, createChangingChain, KEYS, type TestBlock, viewOf } from './changing-chain.ts'
import { dumpOf, rowsOf, textsOf } from './dump.ts'
import { ENODE, type SnapNode, snapDialer } from '#ethereum/devp2p/testing/snap-node.ts'
import { runTrieBuilder, type TrieBuilderDeps } from '#replica/state-sync/trie/trie-builder.ts'

export const BLOCK_MS = 1_000
const BLOCKS_MAX = 600

/** The chain, its node, and the replicas that follow it. */
export class World {
  readonly clock = createVirtualClock()
  readonly replicas = new Set<Replica>()
  readonly snapshots = new Map<string, ChunkReader>()
  readonly prng
  readonly builder
  readonly chain: TestBlock[]
  readonly node: SnapNode
  readonly #finality: number

  hasFreeSpace = true
  mismatch: FeedState['mismatch']
  /** Counts requests for a state that the node had already pruned. */
  forgotten = 0

  constructor(seed: number, { finality = 2, kept = 8, clearChance = 0 } = {}) {
    this.prng = createPrng(seed)
    this.builder = createChangingChain(this.prng.child('chain'), clearChance)
    this.chain = [this.builder.first]
    this.#finality = finality

    this.node = {
      genesisHash: this.builder.identity.genesisHash,
      capabilities: ['eth/69', 'snap/1'],
      codeOf,
      stateOf: (root) => {
        const block = this.chain.slice(-kept).find(({ header }) => toHex(header.stateRoot) === root)
        if (block === undefined) this.forgotten++
        return block?.served
      },
      pageSize: () => this.prng.between(1, 6),
      delayMs: () => this.prng.between(1, BLOCK_MS),
    }
  }

  readonly space: SpaceClaim = {
    check: () => {
      if (!this.hasFreeSpace) throw new Fault('store/disk-low', 'disk is full')
    },
    hold() {},
  }

  finalized(head = this.chain.length - 1): number {
    return Math.max(0, head - this.#finality)
  }

  /** Replaces the newest `depth` blocks with a branch that is one block longer. */
  reorg(depth: number): void {
    const { length } = this.chain
    this.chain.length = Math.max(1, length - depth)
    while (this.chain.length <= length) this.chain.push(this.builder.next(this.chain.at(-1) as TestBlock))
    for (const replica of this.replicas) replica.follow()
  }

  /** Adds blocks, one per `BLOCK_MS`, and checks the replicas' state after each. */
  async blocks(count: number): Promise<void> {
    for (let i = 0; i < count; i++) {
      this.reorg(0)
      await this.clock.advance(BLOCK_MS)
      this.compareAll()
    }
  }

  compareAll(): void {
    for (const replica of this.replicas) replica.compare()
  }

  /** Adds blocks until every replica has the whole state, and then verifies their copies. */
  async untilSynced(injectFault = (): void => {}): Promise<void> {
    while (![...this.replicas].every((replica) => replica.isWhole())) {
      assert.ok(this.chain.length < BLOCKS_MAX, 'the copy ends')
      injectFault()
      await this.blocks(1)
    }
    for (const replica of this.replicas) assert.partialDeepStrictEqual(replica.check(), { kind: 'equal' })
  }
}

/**
 * A store that follows the world's chain, with the tasks that download the full state (the *syncer*), serve
 * it to other replicas, and build its trie.
 */
export class Replica {
  readonly warnings: string[] = []
  /** The replicas that this one has accused, in order. */
  readonly accused: string[] = []
  readonly status = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  readonly copy: KeyValue
  readonly store
  readonly request
  readonly #world: World
  #running = new AbortController()
  #building = new AbortController()

  conditions: readonly string[] = []
  problem: SyncProblem | undefined
  /** Sources to try before the one that `start` chooses. */
  preferred: SourceCandidate[] | (() => SourceCandidate[]) = []
  needsTrie = false
  dutyCyclePercent = 100
  importTrie: TrieBuilderDeps['importTrie']

  readonly skipped: string[] = []
  readonly #log = {
    ...silent,
    error: (message: string) => {
      this.warnings.push(message)
    },
    warn: (message: string, fields?: Fields) => {
      this.warnings.push(message)
      if (fields?.['source']) this.skipped.push(`${fields['source']}: ${fields['code']}`)
    },
  }

  constructor(
    world: World,
    {
      first = world.finalized(),
      copy = memoryKeyValue(),
      kv = memoryKeyValue(),
    }: { first?: number | undefined; copy?: KeyValue; kv?: KeyValue } = {},
  ) {
    this.#world = world
    this.copy = copy
    const chunks = (id: string) => world.snapshots.get(id) ?? assert.fail()
    this.store = openStore(kv, { compress: stored, copy, chunks })

    const { header } = world.chain[first] as TestBlock
    this.store.initialise(world.builder.identity, { header, hashesBelow: new Uint8Array(0) })
    this.request = createStateRequester(
      createStateServer(this.store, copy, {
        hasNoSource: () => this.problem?.kind === 'no-source',
      }),
    )
    world.replicas.add(this)
  }

  /** Kills the running syncer and starts a new one that syncs from the node or from `server`. */
  start(server?: Replica): this {
    this.#running.abort()
    this.#running = new AbortController()
    const { signal } = this.#running

    const { store, copy } = this
    // Check the state after each cleared table too, because a kill can come between any two transactions.
    const clear: KeyValue['clear'] = (table) => {
      copy.clear(table)
      this.#world.compareAll()
    }
    const deps = {
      store,
      clock: this.#world.clock,
      meter: createMeterRegistry(),
      sources: () => [
        ...(typeof this.preferred === 'function' ? this.preferred() : this.preferred),
        server ? this.member('a member', server) : this.peer('the node', this.#world.node),
      ],
      copy: { ...copy, clear },
      log: this.#log,
      onProblem: (problem: SyncProblem | undefined) => (this.problem = problem),
      space: this.#world.space,
      needsTrie: this.needsTrie,
      sharedStatus: this.status,
      onWrongState: (peers: readonly string[]) => this.accused.push(...peers),
    }

    void runStateSyncer({ minMs: BLOCK_MS, maxMs: BLOCK_MS }, deps, signal).catch((error: unknown) => {
      if (!signal.aborted) throw error
    })
    return this
  }

  stop(): void {
    this.#running.abort()
    this.#building.abort()
  }

  /** Kills the running trie builder and starts a new one. */
  buildTrie(): this {
    this.#building.abort()
    this.#building = new AbortController()
    const { signal } = this.#building

    const { store } = this
    if (store.trieStatus().kind === 'none') store.rebuildTrie()
    const deps: TrieBuilderDeps = {
      store,
      commit: (change) => store.commit(change) > 0,
      importTrie: this.importTrie,
      canWrite: () => true,
      space: this.#world.space,
      sharedStatus: { setTrieConditions: (codes) => (this.conditions = codes), setTrieSecondsLeft() {} },
      condition: { set() {} },
      clock: this.#world.clock,
      log: this.#log,
      meter: createMeterRegistry(),
    }

    void runTrieBuilder({ syncDutyCyclePercent: 10, mayFindState: true }, deps, signal).catch(
      (error: unknown) => {
        if (!signal.aborted) throw error
      },
    )
    return this
  }

  /**
   * Advances time until the store's diagnosis of its state is `wanted`, and then checks the state. The
   * diagnosis is `trusted`, `wrongBase` (the downloaded copy is suspected) or `wrongRows` (the store's own
   * rows are). While it waits for `trusted`, it also adds a block about every second and checks the state
   * after each.
   */
  async untilVerdict(wanted: RepairMarker['verdict']): Promise<void> {
    for (let ticks = 1; this.#verdict() !== wanted; ticks++) {
      assert.ok(ticks < 1_000, `the verdict becomes ${wanted}`)
      if (wanted === 'trusted' && ticks % 20 === 0) await this.#world.blocks(1)
      else await this.#world.clock.advance(50)
    }
    this.compare()
  }

  #verdict(): RepairMarker['verdict'] {
    return withView(this.store, (storeView) => storeView.repairMarker().verdict)
  }

  /** Returns a source that syncs from a snap/1 node. */
  peer(name: string, node: SnapNode): SourceCandidate {
    const { clock } = this.#world
    const open = async (signal: AbortSignal) => {
      const deps = { clock, dialer: snapDialer(node, clock), chain: withView(this.store, ownChain) }
      const request = await dialSnap(parseEnode(ENODE), deps, signal)
      const pause = createThrottle(this.dutyCyclePercent, clock, signal)
      return { ...clientSource(name, request, () => withSyncedState(this.store, blockToRead)), pause }
    }
    return { name, open }
  }

  /** Returns a source that syncs from another replica. */
  member(address: string, server: Pick<Replica, 'request'>): SourceCandidate {
    const { node, clock } = this.#world
    const open: SourceCandidate['open'] = async (signal) => {
      const later = () => clock.sleep(node.delayMs(), signal)
      return memberSource(address, (name, request) => later().then(() => server.request(name, request)), this)
    }
    return { name: address, peer: address, open }
  }

  /** Verifies a dump of `block` and offers it to the syncer, as `drover state import` does. */
  async import(block: TestBlock): Promise<void> {
    const staging = memoryKeyValue()
    const state = await stageDump(dumpOf(textsOf(rowsOf(block))), { staging, onProgress() {} })
    markVerified(staging, refOf(findDumpBlock(this.store, state)))
    const dump = { exists: () => true, open: () => staging, remove: () => (this.preferred = []) }
    this.preferred = [importSource(dump, { store: this.store, clock: this.#world.clock })]
  }

  /** Moves the store to the world's chain at block `to`, as the applier would. */
  follow(to = this.#world.chain.length - 1): void {
    const { chain } = this.#world
    this.store.commit((writer) => {
      while (writer.head().hash !== chain[writer.head().number]?.header.hash) writer.undo()
      for (const { frame } of chain.slice(writer.head().number + 1, to + 1))
        writer.apply(frame ?? assert.fail())

      const finalized = refOf((chain[this.#world.finalized(to)] as TestBlock).header)
      writer.setFinality({ finalized, safe: finalized, verified: finalized })
      const machine = encodeState({
        state: { mismatch: this.#world.mismatch, producers: new Map() } as FeedState,
        side: [],
      })
      writer.setMachine(
        to + 1,
        encodeFeedProgress({ decidedAt: to, lastDigest: new Uint8Array(32), machine }),
      )
    })
  }

  /** Returns the fraction of the key space that has been synced, or undefined if there is no valid synced state. */
  share(): number | undefined {
    return withView(this.store, (storeView) => {
      const mark = storeView.stateSyncMarker()
      return mark && fractionBelow(mark.next)
    })
  }

  /** Returns true if the whole state has been synced and is not known to be wrong. */
  isWhole(): boolean {
    return this.share() === 1 && this.#verdict() === 'trusted'
  }

  check() {
    const parts = { scratch: memoryKeyValue, onProgress() {} }
    return withView(this.store, (storeView) => checkSyncedState(storeView, this.copy, parts))
  }

  /**
   * Checks the replica's state at the head and at its oldest block. Keys may be missing only from a partial
   * state.
   */
  compare(): void {
    const isWhole = this.isWhole()
    withView(this.store, (storeView) => {
      for (const number of [storeView.historyFrom, storeView.heads.head.number]) {
        const expected = valuesOf(viewOf(this.#world.chain[number] as TestBlock))
        for (const [i, value] of valuesOf(storeView.stateAt(number)).entries())
          if ((isWhole && storeView.lastClearedAt <= number) || value !== Lookup.missing)
            assert.equal(value, expected[i], `key ${i} at block ${number}`)
      }
    })
  }
}

/** Reads every key of the test chain, as hexadecimal values or the outcome of the failed lookup. */
function valuesOf(view: Pick<StateView, 'account' | 'slot'>): (string | Lookup)[] {
  const out = new Uint8Array(ACCOUNT_BYTES)
  const shown = (found: Lookup, length: number) => (found === Lookup.found ? toHex(out, 0, length) : found)
  return KEYS.flatMap(({ address, slots }) => [
    shown(view.account(address, out), ACCOUNT_BYTES),
    ...slots.map((slot) => shown(view.slot(address, slot, out), 32)),
  ])
}
