/** Tests the state cache against a model of the store, and on LMDB with damaged and cold pages. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempDisposableSync, mkdtempSync, readFileSync, rmSync, writeSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after as afterAll, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import * as fc from 'fast-check'
import { Trials, WOULD_BLOCK } from '#base/io/storage/page-cache.ts'
import { bigintFrom, bigintTo } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { openBaseStore } from '#store/base-state/base.ts'
import { dataFile, withFile } from '#store/lmdb/data-file.ts'
import { type LmdbKeyValue, type LmdbOptions, openLmdb } from '#store/lmdb/key-value.ts'
import { CACHED_SLOTS_MAX, stateCache } from '#store/state-cache.ts'
import { openStore } from '#store/open-store.ts'
import { type Store, withView } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { chunksOf, entriesOf, fillSyncedState } from '#store/testing/trie-bases.ts'
import {
  ADDRESSES,
  after,
  difference,
  type Edit,
  FIRST,
  genesisWorld,
  SLOTS,
  type World,
  worldBuilder,
} from '#store/testing/trie-world.ts'
import { NEEDS_ADDON } from '#test/support/evm-builds.ts'

const BASES = ['the full state', 'a synced state', 'a restored snapshot'] as const
type Base = (typeof BASES)[number]
const CACHES = { 'the cache': CACHED_SLOTS_MAX, 'a small cache': 16, 'no cache': 0 }

/** Few keys, so that blocks often change the ones that are cached. */
const ACCOUNTS = 6
const SLOTS_EACH = 4
const SNAPSHOTS = { right: '11'.repeat(32), wrong: '22'.repeat(32) }
const WRONG_WORLD = after(
  genesisWorld,
  Array.from({ length: ACCOUNTS }, (_, who) => ({ who, balance: 9, slots: [[0, 9] as const] })),
)

const directory = mkdtempSync(join(tmpdir(), 'drover-readers-'))
afterAll(() => rmSync(directory, { recursive: true }))

const edits: fc.Arbitrary<Edit[]> = fc.array(
  fc.record({
    who: fc.nat(ACCOUNTS - 1),
    balance: fc.nat(4),
    slots: fc.array(fc.tuple(fc.nat(SLOTS_EACH - 1), fc.nat(2)), { maxLength: 2 }),
  }),
  { maxLength: 2 },
)
const step = fc.oneof(
  { weight: 8, arbitrary: fc.record({ kind: fc.constant('apply' as const), edits }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constantFrom('reorg' as const, 'heal' as const), edits }) },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constantFrom('merge' as const, 'merge' as const, 'flush' as const) }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constantFrom('undo' as const, 'repair' as const) }) },
)
type Step = typeof step extends fc.Arbitrary<infer T> ? T : never
/** After each step, a new view is opened or not, and some blocks of some open views are read. */
const round = fc.record({
  step,
  opens: fc.boolean(),
  reads: fc.array(fc.record({ view: fc.constantFrom(0, 0, 1, 3), depth: fc.nat(9) }), { maxLength: 4 }),
})

for (const base of BASES)
  for (const [name, cachedSlotsMax] of Object.entries(CACHES))
    test(
      `with ${base}, ${name} follows reorgs, merges, cleared storage and repairs`,
      NEEDS_ADDON,
      async () => {
        const property = fc.property(fc.array(round, { minLength: 20, maxLength: 40 }), (rounds) => {
          using subject = new Subject(base, cachedSlotsMax)
          for (const { step: next, opens, reads } of rounds) {
            subject.run(next)
            if (opens) subject.openView()
            for (const read of reads) subject.compare(read)
          }
        })
        await fc.assert(property, { numRuns: cachedSlotsMax > 0 ? 30 : 5 })
      },
    )

test('a new block expires only the keys that it changes, and only from that block on', NEEDS_ADDON, () => {
  using subject = new Subject('the full state', CACHED_SLOTS_MAX)
  const apply = (slot: number, value: number): void => {
    subject.run({ kind: 'apply', edits: [{ who: 0, balance: 1, slots: [[slot, value]] }] })
    subject.openView()
  }

  apply(0, 5)
  subject.compare({ view: 0, depth: 0 })
  assert.deepEqual(subject.uncached(0), [])

  apply(1, 6)
  apply(2, 7)
  assert.deepEqual(subject.uncached(0), ['slot 1 of 0', 'slot 2 of 0'])
  assert.deepEqual(subject.uncached(2), [])

  // What is read below the head stays valid at the head, unless a later block has changed it.
  subject.compare({ view: 0, depth: 1 })
  assert.deepEqual(subject.uncached(0), ['slot 2 of 0'])
})

test('a view from before a reorg neither reads nor fills the cache of the new chain', NEEDS_ADDON, () => {
  using subject = new Subject('the full state', CACHED_SLOTS_MAX)
  subject.run({ kind: 'apply', edits: [{ who: 0, balance: 1, slots: [[0, 5]] }] })
  subject.openView()
  subject.run({ kind: 'reorg', edits: [{ who: 0, balance: 2, slots: [[1, 6]] }] })
  subject.openView()

  for (const view of [0, 1, 0]) subject.compare({ view, depth: 0 })
})

/** A store, and the state that it must have after each block. */
class Subject {
  readonly #base: Base
  readonly #hasCache: boolean
  readonly #chain = worldBuilder()
  readonly #first = { number: FIRST, hash: this.#chain.genesis.header.hash }
  readonly #kv = memoryKeyValue()
  readonly #copy = memoryKeyValue()
  readonly #store: Store
  /** It has the values before each block, which a partial state needs. With a cache, it would empty the subject's. */
  readonly #complete = openStore(memoryKeyValue(), { compress: stored, cachedSlotsMax: 0 })
  readonly #blocks: { readonly frame: Frame; readonly world: World }[] = []
  /** Newest first. */
  #views: { readonly storeView: StoreView; readonly worlds: readonly World[] }[] = []
  #built = 0

  constructor(base: Base, cachedSlotsMax: number) {
    const { identity, genesis } = this.#chain
    const [right, wrong] = [genesisWorld, WRONG_WORLD].map((world) => chunksOf([entriesOf(world)], 5))
    this.#base = base
    this.#hasCache = cachedSlotsMax > 0
    this.#store = openStore(this.#kv, {
      compress: stored,
      policy: EAGER_MERGES,
      cachedSlotsMax,
      copy: this.#copy,
      base: openBaseStore(memoryKeyValue()),
      chunks: (id) => (id === SNAPSHOTS.right ? right : wrong) ?? assert.fail(),
    })

    this.#complete.initialise(identity, genesis)
    const start = { header: genesis.header, hashesBelow: new Uint8Array(0) }
    this.#store.initialise(identity, base === 'the full state' ? genesis : start)
    this.#setBase('right')
    this.openView()
  }

  run(next: Step): void {
    switch (next.kind) {
      case 'apply':
        return this.#apply(next.edits)
      case 'reorg':
        this.#undo()
        return this.#apply(next.edits)
      case 'heal': // the same header with other changes
        return this.#apply(next.edits, this.#undo())
      case 'undo':
        return void this.#undo()
      case 'merge':
        if (withView(this.#store, (view) => view.nextMaintenanceTask()) !== 'merge') return
        return void this.#store.commit((writer) => writer.merge())
      case 'flush':
        return this.#store.flushDiffLayers()
      case 'repair':
        return this.#repair()
    }
  }

  openView(): void {
    const storeView = this.#store.view()
    storeView.stateSyncMarker() // opens the base layers of this commit
    this.#views.unshift({ storeView, worlds: [genesisWorld, ...this.#blocks.map(({ world }) => world)] })
    for (const old of this.#views.splice(4)) old.storeView.release()
  }

  compare({ view, depth }: Record<'view' | 'depth', number>): void {
    const { storeView, worlds } = this.#views[view % this.#views.length] ?? assert.fail()
    const number = Math.max(storeView.historyFrom, storeView.heads.head.number - depth)
    const state = storeView.stateAt(number)
    assert.deepEqual(readAll(state), expectedOf(worlds[number - FIRST] as World), `block ${number}`)

    const isNewest = storeView.sequence === withView(this.#store, ({ sequence }) => sequence)
    if (isNewest) assert.equal(state.cachedAt?.(), this.#hasCache ? number : undefined)
  }

  /** Lists the keys that the cache lacks at this depth below the newest view's head. */
  uncached(depth: number): string[] {
    const { storeView } = this.#views[0] ?? assert.fail()
    const number = storeView.stateAt(storeView.heads.head.number - depth).cachedAt?.() ?? assert.fail()

    return ADDRESSES.slice(0, ACCOUNTS).flatMap((address, who) => [
      ...(stateCache.get(number, address) ? [] : [`account ${who}`]),
      ...SLOTS.slice(0, SLOTS_EACH).flatMap((slot, i) =>
        stateCache.get(number, address, slot) ? [] : [`slot ${i} of ${who}`],
      ),
    ])
  }

  [Symbol.dispose](): void {
    this.#closeViews()
  }

  #apply(changes: readonly Edit[], replaced?: Frame): void {
    const { frame: parent = this.#chain.genesis, world: before = genesisWorld } = this.#blocks.at(-1) ?? {}
    const world = changes.reduce(
      (last, one) => (last.has(one.who) || one.balance > 0 ? after(last, [one]) : last),
      before,
    )
    const made = this.#chain.next({ ...difference(before, world), parent, extra: `${this.#built++}` })
    const frame =
      replaced === undefined ? made : { ...made, block: replaced.block, receipts: replaced.receipts }

    const values = withView(this.#complete, (view) =>
      valuesBefore(frame.delta, view.stateAt(view.heads.head.number)),
    )
    this.#complete.commit((writer) => writer.apply(frame))
    this.#store.commit((writer) => writer.apply({ ...frame, before: values }))
    this.#blocks.push({ frame, world })
  }

  #undo(): Frame | undefined {
    if (this.#blocks.length === 0) return undefined
    for (const store of [this.#store, this.#complete]) store.commit((writer) => void writer.undo())
    return this.#blocks.pop()?.frame
  }

  /** Lets the cache fill from a wrong base state, and then replaces that as a repair does. */
  #repair(): void {
    if (this.#base === 'the full state') return
    this.#closeViews()
    this.#store.commit((writer) => writer.repair({ verdict: 'wrongBase' }))
    withView(this.#store, (view) => readAll(view.stateAt(view.heads.head.number)))

    this.#setBase('wrong')
    this.#store.commit((writer) => writer.repair({ verdict: 'trusted', attempts: ++this.#built }))
    withView(this.#store, (view) => readAll(view.stateAt(view.heads.head.number)))

    this.#setBase('right')
    this.#store.commit((writer) => writer.repair({ verdict: 'trusted', attempts: 0 }))
    this.openView()
  }

  #setBase(which: keyof typeof SNAPSHOTS): void {
    const entries = entriesOf(which === 'right' ? genesisWorld : WRONG_WORLD)
    if (this.#base === 'a synced state') fillSyncedState(this.#copy, this.#first, entries)
    if (this.#base === 'a restored snapshot')
      this.#store.commit((writer) => writer.setBaseSnapshot({ id: SNAPSHOTS[which], block: this.#first }))
  }

  #closeViews(): void {
    for (const { storeView } of this.#views.splice(0)) storeView.release()
  }
}

for (const where of ['the tables', 'the synced state'] as const)
  test(`damage in ${where} is reported, and is never cached`, NEEDS_ADDON, async () => {
    const value = new Uint8Array(32).fill(0xab)
    const address = makeAddress(1)
    const faults: unknown[] = []
    const paths = [newPath(), newPath()] as const
    const [kv, copy] = paths.map((path) => open({ path, onDamage: (fault) => faults.push(fault.code) })) as [
      LmdbKeyValue,
      LmdbKeyValue,
    ]

    const store = openStore(kv, { compress: stored, copy })
    const account = { address, after: { nonce: 1n, balance: 1n, codeHash: keccak256(new Uint8Array(0)) } }
    const { identity, genesis } = createChainBuilder({
      accounts: [account],
      slots: [{ address, key: word(0), value }],
    })
    const isSynced = where === 'the synced state'
    store.initialise(
      identity,
      isSynced ? { header: genesis.header, hashesBelow: new Uint8Array(0) } : genesis,
    )
    const entry = { account: keccak256(address), slot: keccak256(word(0)), value }
    if (isSynced) fillSyncedState(copy, { number: 0, hash: genesis.header.hash }, [entry])

    const file = dataFile(paths[isSynced ? 1 : 0])
    const at = withFile(file, 'r', (fd) => readStart(fd).lastIndexOf(value))
    const write = (byte: number) =>
      withFile(file, 'r+', (fd) => writeSync(fd, Uint8Array.of(byte), 0, 1, at + 9))
    const read = () => withView(store, (view) => readSlot(view.stateAt(0), address, word(0)))

    write(0xcd)
    for (let i = 0; i < 2; i++) assert.throws(read, (error) => faultCode(error) === 'store/damaged')
    assert.deepEqual(faults, ['store/damaged', 'store/damaged'])

    // The page is intact again, so a wrong value could only come from the cache.
    write(0xab)
    assert.equal(read(), bigintFrom(value))
    await Promise.all([kv.close(), copy.close()])
  })

test('a trial does not block on a cold page, and caches no guess', NEEDS_ADDON, async () => {
  // Unlike /tmp, this is on a disk.
  using dir = mkdtempDisposableSync('/var/tmp/drover-readers-')
  const options = { path: dir.path, mode: 'writer', durable: true, access: 'random' } as const
  const address = makeAddress(1)
  const account = { address, after: { nonce: 1n, balance: 1n, codeHash: keccak256(new Uint8Array(0)) } }
  const slots = Array.from({ length: 20_000 }, (_, i) => ({ address, key: word(i), value: word(1_000 + i) }))
  const { identity, genesis } = createChainBuilder({ accounts: [account], slots })

  const written = openLmdb(options)
  openStore(written, { compress: stored }).initialise(identity, genesis)
  await written.close()

  // Evict the file, and wait until the page loader has forgotten that its pages were in memory.
  execFileSync('dd', [`if=${dataFile(dir.path)}`, 'iflag=nocache', 'count=0', 'status=none'])
  await sleep(300)

  const kv = openLmdb(options)
  const view = openStore(kv, { compress: stored, cachedSlotsMax: CACHED_SLOTS_MAX }).view()
  const state = view.stateAt(0)
  assert.equal(state.cachedAt?.(), 0)

  let guesses = 0
  for (const { key, value } of slots.slice(0, 100)) {
    const trials = new Trials()
    try {
      const first = view.pageCache.run(trials, () => readSlot(state, address, key))
      if (first !== bigintFrom(value)) {
        assert.ok(trials.misses > 0)
        guesses++
      }
    } catch (error) {
      // On a busy machine, the time for guessing can run out before the first guess, which ends the trial.
      if (error !== WOULD_BLOCK) throw error
    }

    await view.pageCache.loaded(trials)
    assert.equal(readSlot(state, address, key), bigintFrom(value))
  }
  assert.ok(guesses > 20, `only ${guesses} reads were guessed`)

  view.release()
  await kv.close()
})

function newPath(): string {
  return mkdtempSync(join(directory, 'store-'))
}

function open(more: Partial<LmdbOptions> = {}): LmdbKeyValue {
  return openLmdb({
    path: newPath(),
    mode: 'writer',
    durable: false,
    isDisposable: true,
    mapBytes: 2 ** 26,
    ...more,
  })
}

/** The file is as long as its map, but the rows are at its start. */
function readStart(file: number): Buffer {
  return readFileSync(file).subarray(0, 2 ** 22)
}

function word(value: number | bigint): Uint8Array {
  return bigintTo(BigInt(value), 32)
}

function readSlot(state: StateView, address: Uint8Array, key: Uint8Array): bigint | 'missing' {
  const out = new Uint8Array(32).fill(0xee)
  const found = state.slot(address, key, out)
  if (found === Lookup.missing) return 'missing'

  assert.equal(found === Lookup.absent, bigintFrom(out) === 0n)
  return bigintFrom(out)
}

/** Lists the balance and the slots of each account. */
function readAll(state: StateView): unknown[] {
  return ADDRESSES.slice(0, ACCOUNTS).map((address) => {
    const account = new Uint8Array(72)
    const found = state.account(address, account)
    const balance = found === Lookup.found ? bigintFrom(account.subarray(8, 40)) : found
    return [balance, ...SLOTS.slice(0, SLOTS_EACH).map((key) => readSlot(state, address, key))]
  })
}

function expectedOf(world: World): unknown[] {
  return Array.from({ length: ACCOUNTS }, (_, who) => {
    const { balance = Lookup.absent, slots } = world.get(who) ?? {}
    return [balance, ...Array.from({ length: SLOTS_EACH }, (_slot, i) => slots?.get(i) ?? 0n)]
  })
}
