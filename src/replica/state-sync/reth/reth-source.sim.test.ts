/**
 * Copies the state from a simulated reth's database in virtual time. After every block, each key of each replica must
 * be either missing or correct. SEEDS=100 runs more seeds.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { compareBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { silent } from '#base/io/logger.ts'
import { reading } from '#base/io/storage/key-value.ts'
import { END_KEY, FIRST_KEY, isEnd, keyOf } from '#store/base-state/entries.ts'
import {
  readStagedMarker,
  readStagedRange,
  releaseStagedBelow,
  stagedBytes,
} from '#store/base-state/staged-state.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import type { TestBlock } from '#replica/state-sync/testing/changing-chain.ts'
import {
  type DatabaseContent,
  fileOf,
  PAGE_BYTES,
  writeDatabase,
} from '#replica/state-sync/testing/reth-database.ts'
import { Replica, World } from '#replica/state-sync/testing/world.ts'
import { RethSource } from './reth-source.ts'
import { stageState } from './stage-state.ts'

const SEEDS = Array.from({ length: Number(process.env['SEEDS'] ?? 4) }, (_, i) => i)

/** A replica beside a node that serves no snap/1, and whose database the test writes. */
class Rig {
  readonly world: World
  readonly replica: Replica
  readonly status = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  readonly mismatches: string[] = []
  readonly file = fileOf(() => this.outage?.() ?? this.#image)
  readonly deps
  /** While it is set, it supplies the file's content, or throws. */
  outage: (() => Uint8Array) | undefined
  isElected = (): boolean => true
  #image: Uint8Array = new Uint8Array(0)
  #commitId = 0

  constructor(seed: number, first = 0, clearChance = 0) {
    this.world = new World(seed, { finality: 1_000, clearChance })
    this.world.node.capabilities = ['eth/69']
    while (this.world.chain.length <= first) this.world.reorg(0)
    this.replica = new Replica(this.world, { first })
    const { store, copy } = this.replica
    this.deps = { store, copy, clock: this.world.clock, rangeEntriesMax: 4 }
    this.persist()
  }

  /** Commits the chain up to its head, unless `content` says otherwise. */
  persist(content: Partial<DatabaseContent> = {}): void {
    this.#image = writeDatabase({ chain: this.world.chain, commitId: ++this.#commitId, ...content })
  }

  /** Kills the syncer and starts a new one. Each of its steps takes 300 ms. */
  start(): void {
    const { clock } = this.world
    const source = new RethSource(100, {
      ...this.deps,
      clock: { ...clock, sleep: (ms, signal) => clock.sleep(Math.max(ms, 300), signal) },
      files: { isNamed: true, list: () => ['mdbx.dat'], open: () => this.file },
      sharedStatus: this.status,
      onMismatch: (reason) => this.mismatches.push(reason),
      log: silent,
    })
    this.replica.preferred = () => {
      const candidate = source.candidate(() => this.isElected())
      return candidate !== undefined && this.isElected() ? [candidate] : []
    }
    this.replica.start()
  }

  /** Writes the sync marker, as the syncer does before it opens a source. */
  async initialise(): Promise<void> {
    this.replica.start()
    await this.world.clock.advance(0)
    this.replica.stop()
  }

  staged() {
    return reading(this.replica.copy, readStagedMarker)
  }
}

for (const seed of SEEDS)
  test(`a copy from reth reaches the state root through kills, reorgs and any state of the database (${seed})`, async () => {
    const clearsStorage = seed % 2 === 1
    const rig = new Rig(seed, 3, clearsStorage ? 0.02 : 0)
    const { world, replica } = rig
    const { chain, prng } = world
    const peer = new Replica(world, { first: 3 })
    const below = (blocks: number) => chain.slice(0, Math.max(1, chain.length - blocks))
    const commits = [
      () => rig.persist({ chain: below(prng.between(0, 4)) }),
      () => rig.persist({ state: below(2).at(-1) as TestBlock, written: below(2).length - 1 }),
      () => rig.persist({ chain: below(3), state: world.builder.next(chain[0] as TestBlock), executed: 999 }),
      () => {},
    ]
    rig.persist({ chain: below(2) })
    rig.start()
    peer.start(replica)
    await world.blocks(1)
    await world.untilSynced(() => {
      prng.pick(commits)()
      if (rig.staged().check?.phase !== 'verified' && !replica.isWhole())
        assert.deepEqual(
          [replica.share() ?? 0, peer.share() ?? 0],
          [0, 0],
          'nothing is synced before the check',
        )
      if (prng.chance(0.3)) world.reorg(prng.between(1, Math.min(5, chain.length - 4)))
      if (prng.chance(0.1)) rig.start()
    })
    await world.blocks(2)
    assert.deepEqual(rig.mismatches, [])
    if (!clearsStorage) assert.deepEqual([...replica.warnings, ...peer.warnings], [], 'no copy began again')
    assert.equal(stagedBytes(replica.copy), 0)
    assert.equal(rig.status.rethProgress(), undefined)
  })

test('a reorg costs only the ranges of the dropped blocks, and nothing once they are being hashed', async () => {
  for (const phase of [undefined, 'overlay', 'hashing', 'verified']) {
    const rig = new Rig(1)
    const step = () => stageState(rig.file, rig.deps)
    await rig.initialise()
    for (let i = 0; i < 10; i++) step()
    const kept = rig.staged().next
    await rig.world.blocks(3)
    rig.persist()
    while (!isEnd(rig.staged().next) || rig.staged().check?.phase !== phase) step()

    rig.world.reorg(2)
    while (step().kind === 'moved') assert.ok(compareBytes(rig.staged().next, kept) >= 0)
    assert.deepEqual(rig.staged().next, phase === undefined || phase === 'overlay' ? kept : END_KEY)
    rig.persist()
    while (step().kind === 'moved');
    assert.equal(step().kind, 'verified')
  }
})

test("a database that is at no block of the replica's is not read", async () => {
  const rig = new Rig(1, 3)
  const { chain, builder } = rig.world
  await rig.initialise()
  const cases: [Partial<DatabaseContent>, RegExp][] = [
    [{ chain: chain.slice(0, 3) }, /only up to block 2, and this replica needs block 3/],
    [{ written: 2 }, /only up to block 2/],
    [{ executed: 4 }, /staged sync/],
    [{ chain: [...chain, builder.next(chain[3] as TestBlock)] }, /block 4, which this replica does not have/],
    [{ chain: chain.with(3, builder.next(chain[2] as TestBlock)) }, /not canonical/],
  ]
  for (const [content, reason] of cases) {
    rig.persist(content)
    const step = stageState(rig.file, rig.deps)
    assert.match(step.kind === 'waiting' ? step.reason : step.kind, reason)
    assert.deepEqual(rig.staged().next, FIRST_KEY)
  }
})

test('a database that stays behind is reported, leaves the election, and is used once it has caught up', async () => {
  const rig = new Rig(1, 3)
  const { world, replica, status } = rig
  rig.persist({ chain: world.chain.slice(0, 2) })
  rig.start()
  await world.clock.advance(170_000)
  assert.deepEqual([replica.problem, status.rethProgress()?.permille], [undefined, 0])
  await world.clock.advance(70_000)
  assert.match(replica.problem?.reason ?? '', /only up to block 1/)
  assert.deepEqual([replica.problem?.kind, status.rethProgress()], ['stalled', undefined])
  rig.persist()
  await world.untilSynced()
})

test('a new replica waits for the blocks that reth keeps in memory, but not for ever', async () => {
  const rig = new Rig(1, 3)
  const { world, replica } = rig
  const addBlocks = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) {
      world.reorg(0)
      await world.clock.advance(12_000)
    }
  }
  rig.persist({ chain: world.chain.slice(0, 2) })
  rig.start()

  await addBlocks(80)
  assert.equal(replica.problem?.reason, undefined)
  await addBlocks(70)
  assert.match(replica.problem?.reason ?? '', /only up to block 1/)
})

test('a copy that has lost the election in an outage of the database is resumed afterwards', async () => {
  const outages: Record<string, (rig: Rig) => Uint8Array> = {
    unreadable() {
      throw new Fault('reth-db/not-readable', 'no such file')
    },
    empty: () => new Uint8Array(0),
    truncated: ({ world }) => writeDatabase({ chain: world.chain }).subarray(0, 3 * PAGE_BYTES),
    'in a staged sync': ({ world }) => writeDatabase({ chain: world.chain, executed: 999 }),
  }
  for (const [name, outage] of Object.entries(outages)) {
    const rig = new Rig(1)
    const { world, replica, status } = rig
    rig.start()
    while (rig.staged().readAt === undefined) await world.clock.advance(100)

    // Another replica takes over as soon as this one reports no progress.
    rig.isElected = () => status.rethProgress() !== undefined
    rig.outage = () => outage(rig)
    await world.clock.advance(200_000)
    assert.equal(rig.isElected(), false, name)

    rig.outage = undefined
    await world.clock.advance(400_000)
    assert.ok(replica.isWhole(), name)
  }
})

test('a copy with a wrong root is never served, and is tried only twice', async () => {
  const rig = new Rig(1)
  const { world, replica } = rig
  rig.persist({ state: world.builder.next(world.chain[0] as TestBlock) })
  rig.start()
  for (let seconds = 0; seconds < 200; seconds++) {
    await world.clock.advance(1_000)
    assert.equal(replica.share(), 0)
  }
  assert.equal(rig.mismatches.length, 2)
  assert.equal(replica.problem?.kind, 'no-source')
  assert.match(replica.problem.reason, /2 copies have had the wrong state root/)
  assert.deepEqual([stagedBytes(replica.copy), rig.status.rethProgress()], [0, undefined])
})

test('another source frees the staged state before it stores its first range', async () => {
  const rig = new Rig(1)
  const { world, replica } = rig
  rig.persist({ state: world.builder.next(world.chain[0] as TestBlock) })
  await rig.initialise()
  while (rig.staged().check?.phase !== 'hashing') stageState(rig.file, rig.deps)

  world.node.capabilities = ['eth/69', 'snap/1']
  world.node.stateOf = () => world.chain[0]?.served
  replica.start()
  while (!replica.share()) await world.clock.advance(10)
  assert.deepEqual([replica.isWhole(), stagedBytes(replica.copy)], [false, 0])
  await world.untilSynced()
})

test('the block of the check stays in the state history while its rows are copied, and no longer', async () => {
  const rig = new Rig(1)
  const { world, replica, status } = rig
  rig.start()

  const pinnedIn = new Set<string | undefined>()
  while (!replica.isWhole()) {
    await world.clock.advance(100)
    const { check } = rig.staged()
    if (check?.phase === 'overlay') assert.equal(status.pinnedFrom(), check.block.number)
    if (Number.isFinite(status.pinnedFrom())) pinnedIn.add(check?.phase)
  }
  assert.deepEqual([...pinnedIn], ['overlay'])
})

test('releaseStagedBelow frees packs, and keeps every entry from its key on', async () => {
  const rig = new Rig(1)
  const { copy } = rig.replica
  await rig.initialise()
  while (stageState(rig.file, rig.deps).kind === 'moved');
  const { entries } = readStagedRange(copy, FIRST_KEY)
  const bytes = stagedBytes(copy)
  for (const [i, entry] of entries.entries()) {
    releaseStagedBelow(copy, keyOf(entry))
    assert.deepEqual(readStagedRange(copy, keyOf(entry)).entries, entries.slice(i))
  }
  assert.ok(stagedBytes(copy) < bytes / 4)
})
