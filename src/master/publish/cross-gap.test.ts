import '#test/support/core.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockRef } from '#chain/block/block-ref.ts'
import { createPrng } from '#lib/prng.ts'
import { silent } from '#io/logger.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import type { Generation, RecordBody } from '#feed/records/records.ts'
import { History, refNamed } from '#feed/fork-choice/testing/history.ts'
import type { Advance, Walk } from '#master/client/walk.ts'
import { createReadBack } from '#master/feed/read-back.ts'
import { encodeRecord } from '#feed/codec/record.ts'
import { crossGaps, type GapParts } from './cross-gap.ts'

const { signal } = new AbortController()

/** Master m2, whose client has lost the state of block 14, at which the feed ends. */
const master = (...commands: readonly string[]) =>
  masterAfter('generation m1 base=10', 'chain m1 11 14', 'head m1 14', ...commands)

function masterAfter(...commands: readonly string[]) {
  const history = new History()
  const readBack = createReadBack('m2', createPrng(1), { onAlarm: () => {}, onLease: () => {} })
  const read = (command: string): void => {
    for (const record of history.command(command))
      readBack.take({ position: history.records.indexOf(record), bytes: encodeRecord(record) })
  }
  for (const command of commands) read(command)
  const said: RecordBody[] = []
  const lines: string[] = []
  const done: string[] = []
  const offered: string[] = []
  let own: BlockRef = refNamed('14')
  const walk: Walk = {
    head: () => own,
    restart: (at) => (own = at),
    advance: async (target): Promise<Advance> => (target.number - own.number > 128 ? 'gap' : 'reached'),
  }
  const clock = createVirtualClock()
  const living = { chainConfig: '{}', hashesBelow: new Uint8Array() }
  const { advance } = crossGaps(walk, {
    chain: {
      async newFeed(proposed: readonly string[]) {
        offered.push(...proposed)
        return { base: refNamed('400'), baseHeader: new Uint8Array(), living } as unknown as Generation
      },
      open: async () => (done.push('opened'), readBack.base().base),
    },
    publisher: {
      say: async (body: RecordBody) => said.push(body) > 0,
      restart: () => void done.push('queue dropped'),
    },
    log: {
      ...silent,
      warn: (line: string, facts: object) => void lines.push(`${line} ${JSON.stringify(facts)}`),
    },
    ...{ readBack, clock },
  } as unknown as GapParts)
  const once = () => advance(refNamed('420'), signal)
  /** Tries before and after a time, by default that for which a master waits for its peers. */
  const patiently = async (waitMs = 30_000): Promise<Advance> => {
    const outcome = await once()
    if (outcome !== 'gap' || said.length > 0) return outcome
    await clock.advance(waitMs)
    return once()
  }
  return { read, said, lines, done, offered, walk, once, advance: patiently }
}

test('where nobody can fill a gap, a master writes that the feed goes on behind it, and says why', async () => {
  const { read, said, lines, done, walk, advance } = master('beat m1 syncing', 'beat m2 syncing')
  assert.equal(await advance(), 'gap')
  assert.deepEqual(
    said.map((body) => body.kind === 'rebase' && [body.after.number, body.base.number]),
    [[14, 400]],
  )
  assert.match(lines.join(), /no master can execute the next blocks any more.*"skippedBlocks":385/)
  read('rebase m1 after=14 base=401')
  read('rebase m2 after=14 base=400')
  assert.equal(await advance(), 'reached')
  assert.deepEqual(done, ['queue dropped', 'opened'])
  assert.deepEqual(walk.head(), refNamed('401'), 'the record of another master was the first')
})

test('a master that is behind its peers waits for their frames, and skips no block', async () => {
  const { read, said, lines, advance } = master('beat m1 serving', 'beat m2 syncing')
  for (let i = 0; i < 2; i++) assert.equal(await advance(), 'gap')
  assert.match(lines.join(), /^the next blocks can no longer be executed here: this master waits[^,]*$/)
  // Frames of the other: they are taken from the feed first.
  read('frame m1 15 14')
  read('head m1 15')
  for (let i = 0; i < 3; i++) read('beat m2 syncing')
  await advance()
  assert.deepEqual(said, [])
})

test('a master whose only peer is silent for three of its beats goes on alone', async () => {
  const { read, said, advance } = master('beat m1 serving', 'beat m2 syncing', 'beat m2 syncing')
  await advance()
  assert.deepEqual(said, [])
  read('beat m2 syncing')
  await advance()
  assert.equal(said.length, 1)
})

test('a master goes on behind a gap also where its client has left the end of the feed', async () => {
  const { said, walk, once, advance } = master('beat m1 syncing', 'beat m2 syncing')
  walk.restart(refNamed('13')) // where the branches part
  await once()
  assert.equal(said.length, 0, 'the feed may have the next blocks')
  await advance()
  assert.deepEqual(
    said.map((body) => body.kind === 'rebase' && body.after.number),
    [14],
  )
})

test('a master skips no block while a peer that does not serve yet fills the gap', async () => {
  const { read, said, once, advance } = master('beat m1 syncing', 'beat m2 syncing')
  await advance(20_000)
  for (const number of [15, 16, 17]) {
    read(`frame m1 ${number} ${number - 1}`)
    await advance(20_000)
  }
  await once()
  assert.deepEqual(said, [])
  await advance(10_000)
  assert.equal(said.length, 1)
})

test('a master does not wait for ever for a peer whose frames need its vote', async () => {
  const { read, said, advance } = masterAfter(
    'generation m1 agree=2 base=14',
    'beat m1 serving',
    'beat m2 syncing',
  )
  for (const number of [15, 16]) {
    assert.deepEqual(said, [])
    read(`frame m1 ${number} ${number - 1}`)
    await advance(20_000)
  }
  assert.equal(said.length, 1)
})

test("the choice of a base is told a peer's proposal", async () => {
  const { offered, once } = masterAfter(
    'generation m1 agree=2 base=14',
    'beat m1 syncing',
    'rebase m1 after=14 base=390 client=c1',
  )
  await once()
  assert.deepEqual(offered, [refNamed('390').hash])
})

test('a master without a peer does not wait', async () => {
  const { said, once } = master('beat m2 syncing', 'beat m2 syncing', 'beat m2 syncing')
  await once()
  assert.equal(said.length, 1)
})
