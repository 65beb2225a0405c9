import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { silent } from '#base/io/logger.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { ForwardRequired, requireTrustedState } from '#replica/rpc/view/rpc-context.ts'
import { mustDropState } from '#replica/sync/follow/compaction.ts'
import type { TestBlock } from '#replica/state-sync/testing/changing-chain.ts'
import { rewriteCopy } from '#replica/state-sync/testing/rewrite-copy.ts'
import { Replica, World } from '#replica/state-sync/testing/world.ts'
import { emptyTables } from '#store/base-state/empty-tables.ts'
import { FIRST_KEY } from '#store/base-state/entries.ts'
import { isTrusted } from '#store/base-state/repair-marker.ts'
import { baseIdOf } from '#store/base-state/verified.ts'
import { blockRows } from '#store/rows/block-rows.ts'
import { withView } from '#store/store.ts'
import { stored } from '#store/testing/stored.ts'
import { createStateHasher } from './hash-state.ts'
import { COPIES_KEEP_FAILING } from './repair-state.ts'
import { runRootChecks, WEEK_MS } from './root-check.ts'

const STEP_MS = 500

/** A replica with a complete copy of the state, and its root checks, whose passes take a few seconds. */
class Checked {
  readonly world = new World(0, { finality: 2, kept: 1_000 })
  readonly replica = new Replica(this.world)
  readonly store = this.replica.store
  /** The causes of the checks that have passed, and `failed` for each other one. */
  readonly results: string[] = []
  accusation: string | undefined
  held: number | undefined
  conditions: ConditionCode[] = []
  steps = 0
  stepMs = STEP_MS
  #running = new AbortController()

  static async create(): Promise<Checked> {
    const checked = new Checked()
    Object.assign(checked.world.node, { pageSize: () => 200, delayMs: () => 50 })
    checked.replica.start()
    await checked.world.clock.advance(3_000)
    const baseId = withView(checked.store, baseIdOf) ?? assert.fail()
    checked.store.commit((writer) => writer.setVerified({ kind: 'verified', baseId }))
    checked.world.reorg(0)
    checked.world.replicas.delete(checked.replica) // its state may be wrong, and `blocks` moves it
    return checked.restart()
  }

  restart(): this {
    this.#running.abort()
    this.#running = new AbortController()
    const { signal } = this.#running
    const { store, world } = this
    const hash = createStateHasher(store, 8)

    runRootChecks(
      { weekOffsetMs: world.clock.wallMs() - world.clock.nowMs() },
      {
        store,
        commit: (change) => store.commit(change) > 0,
        canWrite: () => true,
        hold: (number) => (this.held = number),
        accusation: { read: () => this.accusation, clear: () => (this.accusation = undefined) },
        openHasher: () => ({
          step: (pass) => world.clock.sleep(this.stepMs, signal).then(() => (this.steps++, hash(pass))),
          close: async () => {},
        }),
        sharedStatus: { conditions: () => this.conditions, baseProgress: () => undefined },
        clock: world.clock,
        meter: createMeterRegistry(),
        log: {
          ...silent,
          info: (message, fields) =>
            void (/matches/.test(message) && this.results.push(`${fields?.['cause']}`)),
          error: () => void this.results.push('failed'),
        },
      },
      signal,
    ).catch((error: unknown) => {
      if (!signal.aborted) throw error
    })
    return this
  }

  /** Adds a block each second, which replaces the newest `depth` blocks. */
  async blocks(count: number, depth = 0): Promise<void> {
    for (let i = 0; i < count; i++) {
      this.world.reorg(depth)
      this.replica.follow()
      await this.world.clock.advance(1_000)
    }
  }

  async until(isDone: () => boolean): Promise<void> {
    for (let blocks = 0; !isDone(); blocks++) {
      assert.ok(blocks < 200, String(isDone))
      await this.blocks(1)
    }
  }

  /** Applies a block whose frame differs from the one that a master would prove. */
  applyAltered(alter: (frame: Frame) => Frame): number {
    const { chain, builder } = this.world
    const block = builder.next(chain.at(-1) as TestBlock)
    chain.push({ ...block, frame: alter(block.frame ?? assert.fail()) })
    this.replica.follow()
    return block.header.number
  }

  isTrusted(): boolean {
    return withView(this.store, (view) => isTrusted(view.repairMarker()))
  }

  historyFrom(): number {
    return withView(this.store, (view) => view.historyFrom)
  }
}

const asFilledGap = (frame: Frame): Frame => ({ ...frame, level: 'receipts', source: 'execute' })

/** Moves a frame's last slot change to a slot that no later block writes. */
function withWrongSlot(frame: Frame): Frame {
  const { preimages: _, slots, ...delta } = frame.delta
  assert.ok(slots.count > 0)
  const values = slots.values.with(-1, 0xab)
  const hashes = slots.hashes.slice().fill(0xff, -32, -1)
  return { ...frame, delta: { ...delta, slots: { ...slots, hashes, values } } }
}

test('a verified state is checked once a week, also across a restart', async () => {
  const checked = await Checked.create()
  await checked.blocks(20)
  assert.equal(checked.steps, 0)

  checked.world.clock.pause(WEEK_MS)
  await checked.until(() => checked.results.length > 0)
  await checked.restart().blocks(60)
  assert.deepEqual([checked.results, checked.held], [['weekly'], undefined])
})

test('a restart causes a check, unless the last one was recent for its cost', async () => {
  const checked = await Checked.create()
  await checked.blocks(5)
  await checked.restart().until(() => checked.results.length > 0)
  await checked.restart().blocks(30)
  assert.deepEqual(checked.results, ['restart'])

  checked.world.clock.pause(3_600_000)
  await checked.blocks(30)
  assert.deepEqual(checked.results, ['restart'])
  await checked.restart().until(() => checked.results.length > 1)
  assert.deepEqual(checked.results, ['restart', 'restart'])
})

test('no routine check starts while masters differ', async () => {
  const checked = await Checked.create()
  await checked.blocks(5)
  checked.conditions = ['feed/masters-differ']
  checked.world.clock.pause(WEEK_MS)
  await checked.restart().blocks(20)
  assert.equal(checked.steps, 0)
})

test('a state that is not verified is checked, and served meanwhile', async () => {
  const checked = await Checked.create()
  checked.store.commit((writer) => writer.setVerified({ kind: 'unverified' }))
  await checked.until(() => (assert.ok(checked.isTrusted()), checked.results.length > 0))
  assert.deepEqual(checked.results, ['unverified'])
  assert.ok(withView(checked.store, (view) => view.isVerified()))
})

test('false accusations change nothing that is served, and cause one check in a minute at most', async () => {
  const checked = await Checked.create()
  for (let second = 0; second < 150; second++) {
    checked.accusation = 'a mismatch'
    await checked.blocks(1)
    assert.ok(checked.isTrusted())
  }
  assert.deepEqual([checked.results, checked.historyFrom()], [['accused', 'accused', 'accused'], 0])
})

test('a check survives reorgs of its block', async () => {
  const checked = await Checked.create()
  checked.accusation = 'a mismatch'
  await checked.blocks(10, 2)
  assert.deepEqual(checked.results, [])
  await checked.until(() => checked.results.length > 0)
  assert.deepEqual(checked.results, ['accused'])
})

test('a check resumes after a restart, and holds its block from the start', async () => {
  const checked = await Checked.create()
  checked.stepMs = 11_000
  checked.accusation = 'a mismatch'
  await checked.blocks(2)
  const { held } = checked
  assert.notEqual(held, undefined)

  // Each run lasts for one step.
  for (let runs = 0; checked.results.length === 0; runs++) {
    assert.ok(runs < 40)
    checked.held = undefined
    assert.equal(checked.restart().held, held)
    await checked.blocks(12)
  }
  assert.ok(checked.steps > 2)
  assert.deepEqual(checked.results, ['accused'])
})

test('an accused replica with a wrong copy stops handing it on, copies it again, and drops its history', async () => {
  const checked = await Checked.create()
  rewriteCopy(checked.replica.copy, (all) => {
    const { account } = all.find(({ slot }) => slot.length > 0) ?? assert.fail()
    return [...all, { account, slot: FIRST_KEY, value: Uint8Array.of(1) }]
  })
  checked.accusation = 'a mismatch'
  await checked.until(() => !checked.isTrusted())
  await assert.rejects(checked.replica.request('range', { from: FIRST_KEY }), {
    code: 'state-sync/not-ready',
  })

  await checked.restart().until(() => checked.isTrusted())
  assert.deepEqual(checked.results, ['failed', 'untrusted'])
  assert.ok(checked.historyFrom() >= checked.world.chain.length - 2)
  checked.replica.compare()
})

test("the weekly check finds a wrong frame, and the repair discards the store's own rows", async () => {
  const checked = await Checked.create()
  const wrong = checked.applyAltered(withWrongSlot)
  checked.world.clock.pause(WEEK_MS)
  await checked.until(() => checked.results.length === 3)

  assert.deepEqual([checked.results, checked.isTrusted()], [['failed', 'failed', 'untrusted'], true])
  withView(checked.store, (view) => {
    assert.ok(view.first().number > wrong)
    assert.equal(view.block(wrong)?.header.number, wrong)
  })
  await checked.blocks(2, 2)
  checked.replica.compare()
})

test('after a filled gap, no state is served until its root has been checked, and the history stays', async () => {
  const checked = await Checked.create()
  const first = checked.applyAltered(asFilledGap)
  const last = checked.applyAltered(asFilledGap)
  await checked.world.clock.advance(20_000)
  assert.deepEqual([checked.isTrusted(), checked.steps], [false, 0])
  withView(checked.store, (view) => {
    requireTrustedState(view, first - 1)
    assert.throws(() => requireTrustedState(view, first), ForwardRequired)
  })

  await checked.blocks(2)
  assert.equal(checked.held, last)
  await checked.until(() => checked.isTrusted())
  assert.deepEqual([checked.results, checked.historyFrom()], [['untrusted'], 0])
})

test('a wrong value from a filled gap is never served, and is repaired', async () => {
  const checked = await Checked.create()
  checked.applyAltered((frame) => asFilledGap(withWrongSlot(frame)))
  await checked.until(() => checked.isTrusted())
  assert.deepEqual(checked.results, ['failed', 'failed', 'untrusted'])
  checked.replica.compare()
})

test('own rows that keep a new copy from being verified are discarded', async () => {
  const checked = await Checked.create()
  checked.replica.stop()
  checked.applyAltered((frame) => asFilledGap(withWrongSlot(frame)))
  await checked.until(() => checked.results.length > 0)

  checked.conditions = ['state-sync/wrong-root']
  await checked.blocks(5)
  checked.conditions = []
  checked.replica.start()
  await checked.until(() => checked.isTrusted())
  assert.deepEqual(checked.results, ['failed', 'untrusted'])
})

test('a filled gap is also noticed while catching up, and an on-demand replica drops its state after it', async () => {
  const { world, store, replica } = await Checked.create()
  const block = world.builder.next(world.chain.at(-1) as TestBlock)
  world.chain.push(block)
  const bulk = store.bulk()
  bulk.add(blockRows(asFilledGap(block.frame ?? assert.fail()), stored))
  bulk.finish(() => {})

  const { number } = block.header
  assert.deepEqual(
    withView(store, (view) => view.repairMarker().unchecked),
    { from: number, to: number },
  )
  assert.equal(mustDropState(store, Number.POSITIVE_INFINITY), false)
  world.reorg(0)
  replica.follow()
  assert.equal(mustDropState(store, Number.POSITIVE_INFINITY), true)
})

test("a dev node's state is never compared with its headers", async () => {
  const checked = await Checked.create()
  checked.applyAltered((frame) => ({ ...withWrongSlot(frame), level: 'receipts', source: 'trace' }))
  checked.accusation = 'a mismatch'
  checked.world.clock.pause(WEEK_MS)
  await checked.world.clock.advance(60_000)
  assert.deepEqual([checked.steps, checked.isTrusted()], [0, true])
})

test('a wrong copy beside a verified trie is found too, and the trie verifies the new one', async () => {
  const checked = await Checked.create()
  checked.replica.buildTrie()
  await checked.until(() => checked.store.keepsTrie())
  rewriteCopy(checked.replica.copy, (all) => {
    const { account } = all.find(({ slot }) => slot.length > 0) ?? assert.fail()
    return all.filter((entry) => entry.slot.length === 0 || !equalBytes(entry.account, account))
  })

  checked.accusation = 'a mismatch'
  await checked.until(() => !checked.isTrusted())
  await checked.until(() => checked.isTrusted())
  assert.deepEqual([checked.results, checked.store.keepsTrie()], [['failed'], true])
  checked.replica.compare()
})

test('a replica whose copies keep failing their check discards its own rows only once it accuses itself', async () => {
  const checked = await Checked.create()
  await checked.blocks(4)
  const first = () => withView(checked.store, (view) => view.first().number)
  checked.replica.stop()
  emptyTables(checked.replica.copy)
  checked.conditions = ['state-sync/wrong-root']
  checked.accusation = "g1: its result of eth_getBalance differs from the nodes'"
  await checked.blocks(2)
  assert.deepEqual([first(), checked.isTrusted()], [0, true])

  checked.accusation = COPIES_KEEP_FAILING
  await checked.blocks(2)
  assert.ok(first() > 0)
})
