import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { Generation, RecordBody } from '#cluster/feed/records/records.ts'
import { hashOf, History, refNamed } from '#cluster/feed/fork-choice/testing/history.ts'
import type { AdvanceResult, Walker } from '#master/chain-walker.ts'
import { ReadBack } from '#master/feed/read-back.ts'
import { encodeRecord } from '#cluster/feed/codec/record.ts'
import { crossGaps, type CrossGapDeps } from './cross-gap.ts'
import { HealingFirst } from '#master/prove/proofs/healing-first.ts'
import { Fault } from '#base/lib/fault.ts'

const { signal } = new AbortController()

/** Creates master m2, whose node has lost the state of block 14, where the feed ends. */
const master = (...commands: readonly string[]) =>
  masterAfter('generation m1 base=10', 'chain m1 11 14', 'head m1 14', ...commands)

function masterAfter(...commands: readonly string[]) {
  const history = new History()
  const readBack = new ReadBack('m2', createPrng(1), { onAlarm: () => {}, onLease: () => {} })
  const read = (command: string): void => {
    for (const record of history.command(command))
      readBack.apply({ position: history.records.indexOf(record), bytes: encodeRecord(record) })
  }
  for (const command of commands) read(command)
  const published: RecordBody[] = []
  const lines: string[] = []
  const done: string[] = []
  const start = { base: refNamed('400') }
  let offers = 0
  const healer = { step: (): Promise<void> => Promise.reject(new Fault('master/no-trie', 'no trie')) }
  const node: { timeout?: string | undefined } = {}
  let own: BlockRef = refNamed('14')
  const walk: Walker = {
    head: () => own,
    restart: (at) => (own = at),
    advance: async (target): Promise<AdvanceResult> => (target.number - own.number > 128 ? 'gap' : 'reached'),
  }
  const clock = createVirtualClock()
  const startBlock = { chainConfig: '{}', hashesBelow: new Uint8Array() }
  const healingFirst = new HealingFirst(async () => ({ root: new Uint8Array(32), nodes: [], head: 14 }))
  const { advance, isHealing } = crossGaps(
    walk,
    {
      createHealer: () => healer,
      takeGapTimeout: () => node.timeout,
      chain: {
        retention: {},
        healingFirst,
        wasCreatedTooEarly: async () => false,
        async newFeed() {
          offers++
          return { ...start, baseHeader: new Uint8Array(), startBlock } as unknown as Generation
        },
        open: async () => (done.push('opened'), readBack.base().base),
      },
      publisher: {
        append: async (body: RecordBody) => published.push(body) > 0,
        restart: () => void done.push('queue dropped'),
      },
      log: {
        ...silent,
        warn: (line: string, facts: object) => void lines.push(`${line} ${JSON.stringify(facts)}`),
      },
      onSkip: (head: number) => void done.push(`skips after ${head}`),
      readBack,
      clock,
    } as unknown as CrossGapDeps,
    { stateWaitMs: 600_000 },
  )
  const once = (head = '420') => advance(refNamed(head), signal)
  /**
   * Advances, and again after `waitMs` if there is a gap. The default is the time that a master waits for its
   * peers.
   */
  const advanceWithRetry = async (waitMs = 30_000): Promise<AdvanceResult> => {
    const outcome = await once()
    if (outcome !== 'gap' || published.length > 0) return outcome
    await clock.advance(waitMs)
    return once()
  }
  return {
    isHealing,
    readBack,
    healer,
    node,
    healingFirst,
    clock,
    read,
    published,
    lines,
    done,
    offers: () => offers,
    start,
    walk,
    once,
    advance: advanceWithRetry,
  }
}

test('crossGaps writes a rebase and logs why if no master can fill the gap', async () => {
  const { read, published, lines, done, walk, advance } = master(
    'heartbeat m1 syncing',
    'heartbeat m2 syncing',
  )
  assert.equal(await advance(), 'gap')
  assert.deepEqual(
    published.map((body) => body.kind === 'rebase' && [body.after.number, body.base.number]),
    [[14, 400]],
  )
  assert.match(lines.join(), /no master has the state to execute the next blocks.*"skippedBlocks":385/)
  read('rebase m1 after=14 base=401')
  read('rebase m2 after=14 base=400')
  assert.equal(await advance(), 'reached')
  assert.deepEqual(done, ['skips after 14', 'skips after 14', 'queue dropped', 'opened'])
  assert.deepEqual(walk.head(), refNamed('401'), 'the record of another master was the first')
})

test("crossGaps lets a gap that it cannot heal be executed on a replica's state, before it skips it", async () => {
  const { published, healingFirst, walk, once, clock } = master('heartbeat m2 syncing')
  await healingFirst.takes(walk.head())
  while (await healingFirst.takes(walk.head())) {
    assert.equal(await once(), 'gap')
    assert.equal(published.length, 0)
    await clock.advance(30_000)
  }
  await once()
  assert.equal(published.at(0)?.kind, 'rebase')
})

test('crossGaps does not report the blocks that a peer has published before a gap as skipped', async () => {
  const { read, done, advance } = master('heartbeat m1 serving', 'chain m1 15 20', 'head m1 20')
  read('rebase m1 after=20 base=400')
  await advance()
  assert.deepEqual(done, ['skips after 20', 'queue dropped', 'opened'])
})

test('crossGaps waits for the frames of serving peers and skips no block', async () => {
  const { read, published, lines, done, advance } = master('heartbeat m1 serving', 'heartbeat m2 syncing')
  for (let i = 0; i < 2; i++) assert.equal(await advance(), 'gap')
  assert.match(lines.join(), /^node lacks the state for the next blocks; waiting[^,]*$/)
  // The other master's frames are applied from the feed first.
  read('frame m1 15 14')
  read('head m1 15')
  for (let i = 0; i < 3; i++) read('heartbeat m2 syncing')
  await advance()
  assert.deepEqual([published, done], [[], []])
})

test('crossGaps rebases alone if its only peer misses three heartbeats', async () => {
  const { read, published, advance } = master(
    'heartbeat m1 serving',
    'heartbeat m2 syncing',
    'heartbeat m2 syncing',
  )
  await advance()
  assert.deepEqual(published, [])
  read('heartbeat m2 syncing')
  await advance()
  assert.equal(published.length, 1)
})

test('crossGaps also rebases if the node has reorged away from the end of the feed', async () => {
  const { published, walk, once, advance } = master('heartbeat m1 syncing', 'heartbeat m2 syncing')
  walk.restart(refNamed('13')) // the fork point
  await once()
  assert.equal(published.length, 0, 'the feed may have the next blocks')
  await advance()
  assert.deepEqual(
    published.map((body) => body.kind === 'rebase' && body.after.number),
    [14],
  )
})

test('crossGaps skips no block while a syncing peer fills the gap', async () => {
  const { read, published, once, advance } = master('heartbeat m1 syncing', 'heartbeat m2 syncing')
  await advance(20_000)
  for (const number of [15, 16, 17]) {
    read(`frame m1 ${number} ${number - 1}`)
    await advance(20_000)
  }
  await once()
  assert.deepEqual(published, [])
  await advance(10_000)
  assert.equal(published.length, 1)
})

test('crossGaps does not wait if there is no peer', async () => {
  const { published, once } = master('heartbeat m2 syncing', 'heartbeat m2 syncing', 'heartbeat m2 syncing')
  await once()
  assert.equal(published.length, 1)
})

test("crossGaps reports once that the start block is below the feed's end, and tries again at the next head", async () => {
  const { lines, published, offers, start, once } = master(
    'heartbeat m2 syncing',
    'heartbeat m2 syncing',
    'heartbeat m2 syncing',
  )
  start.base = refNamed('12')
  for (const head of ['420', '420', '421', '421']) assert.equal(await once(head), 'gap')
  assert.match(lines.join('\n'), /^cannot heal.*\n.*as after a deep reorg.*"blocksNeeded":3}$/)
  assert.deepEqual([offers(), published.length], [2, 0])
  start.base = refNamed('15')
  await once('422')
  assert.equal(published.length, 1)
})

test('crossGaps waits for healing as long as its failure deserves, and then skips the gap', async () => {
  const begun = ['frame m2 15 14 level=healing', 'head m2 15']
  for (const [code, records, seconds] of [
    ['peer/no-snap', [], 0],
    ['master/changes-incomplete', [], 60],
    ['master/store-not-ready', [], 600],
    ['master/no-replica', [], 600],
    ['peer/no-snap', begun, 600],
    [undefined, [], 60], // its frames do not move the head
  ] as const) {
    const { healer, clock, published, once } = master('heartbeat m2 syncing', ...records)
    healer.step = () => (code ? Promise.reject(new Fault(code, 'failed')) : Promise.resolve())
    const startMs = clock.nowMs()
    for (await once(); published.length === 0; await once()) await clock.advance(5_000)
    assert.equal(clock.nowMs() - startMs, 1_000 * seconds, code)
  }
})

test('crossGaps tries to heal a gap that only timeouts have caused, but never skips it', async () => {
  const { node, healer, clock, lines, published, once } = master('heartbeat m2 syncing')
  let steps = 0
  healer.step = () => (steps++, Promise.reject(new Fault('peer/no-snap', 'failed')))
  node.timeout = 'the witness timed out'
  for (let minute = 0; minute < 60; minute++) {
    assert.equal(await once(), 'gap')
    await clock.advance(60_000)
  }
  assert.deepEqual([steps, published], [60, []])
  assert.match(lines.join(), /raise --client-timeout.*the witness timed out/)

  node.timeout = undefined
  await once()
  assert.equal(published.at(0)?.kind, 'rebase')
})

test('crossGaps keeps healing through slow calls, and through a slow P2P port until the state timeout', async () => {
  for (const [fault, expected] of [
    [new Fault('master/client-timeout', 'no response'), 60],
    [new Fault('master/client-error', 'request timed out', { kind: 'timeout' }), 60],
    [new Fault('peer/lost', 'request timed out', { kind: 'timeout' }), 10],
  ] as const) {
    const { healer, clock, published, once } = master('heartbeat m2 syncing')
    healer.step = () => Promise.reject(fault)
    let minutes = 0
    for (await once(); published.length === 0 && minutes < 60; minutes++) {
      await clock.advance(60_000)
      await once()
    }
    assert.equal(minutes, expected, fault.code)
  }
})

test('crossGaps heals for as long as that takes, unless the node outruns it', async () => {
  for (const [nodeBlocks, isSkipped] of [
    [1, false],
    [100, true],
  ] as const) {
    const { healer, clock, read, published, once } = master('heartbeat m2 syncing')
    let head = 14
    healer.step = async () =>
      [`frame m2 ${++head} ${head - 1} level=healing`, `head m2 ${head}`].forEach(read)
    for (let minute = 0; minute < 30; minute++) {
      await once(`${420 + minute * nodeBlocks}`)
      await clock.advance(60_000)
    }
    assert.equal(published.length > 0, isSkipped)
  }
})

test('crossGaps skips no block while a peer reports that it is healing', async () => {
  const { read, clock, published, once, advance } = master('heartbeat m1 syncing', 'heartbeat m2 syncing')
  for (let i = 0; i < 20; i++) {
    read('heartbeat m1 syncing healing')
    await advance(20_000)
  }
  assert.equal(published.length, 0)
  for (const record of ['heartbeat m1 syncing', 'heartbeat m2 syncing healing']) read(record)
  await clock.advance(10_000)
  await once()
  assert.equal(published.length, 1)
})

test('crossGaps stops waiting for a healing peer that has made no progress for the state timeout', async () => {
  const { read, clock, published, once } = master('heartbeat m1 syncing', 'heartbeat m2 syncing')
  for (let seconds = 0; seconds <= 930; seconds += 10) {
    assert.equal(published.length, 0)
    read('heartbeat m1 syncing healing')
    if (seconds === 300) read('frame m1 15 14 level=healing')
    await once()
    await clock.advance(10_000)
  }
  assert.equal(published.length, 1)
})

test('a refused healing or healed frame does not keep a master from publishing the same delta', () => {
  for (const level of ['healing', 'healed']) {
    const { read, readBack } = masterAfter('generation m1 base=13') // block 14 has no frame
    read(`frame m1 15 14 delta=a level=${level}`)
    assert.ok(readBack.needs(refNamed('15'), hashOf('a')))
  }
})

test('crossGaps reports healing during and between steps, but not once it has stopped or given up', async () => {
  const { healer, clock, isHealing, once } = master('heartbeat m2 syncing')
  const reportsOf = async (code?: 'peer/no-snap'): Promise<boolean[]> => {
    const reports: boolean[] = []
    healer.step = async () => {
      await clock.advance(100_000)
      reports.push(isHealing())
      if (code) throw new Fault(code, 'failed')
    }
    await once()
    reports.push(isHealing())
    await clock.advance(30_000)
    return [...reports, isHealing()]
  }
  assert.deepEqual(await reportsOf(), [true, true, false])
  assert.deepEqual(await reportsOf('peer/no-snap'), [true, false, false])
  assert.deepEqual(await reportsOf('peer/no-snap'), [false, false, false])
})

test('crossGaps reports healing while it waits for its local store, until the state timeout', async () => {
  const { walk, clock, isHealing, once } = master('heartbeat m2 syncing')
  walk.advance = () => Promise.reject(new Fault('master/store-not-ready', 'the store is starting'))
  for (const expected of [true, true, false]) {
    await assert.rejects(once())
    assert.equal(isHealing(), expected)
    await clock.advance(300_000)
  }
})
