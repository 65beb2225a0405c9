import assert from 'node:assert/strict'
import { globSync, readFileSync, writeFileSync } from 'node:fs'
import { basename } from 'node:path'
import test from 'node:test'
import * as fc from 'fast-check'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import type { FeedEffect } from './effects.ts'
import { createFeedMachine, restoreFeedMachine } from './machine.ts'
import { runHistory, History, refNamed } from './testing/history.ts'
import { decideSlowly } from './testing/reference.ts'

/**
 * Histories are written in testdata/*.txt: a title, commands (testing/history.ts), `----`, and the effects of
 * the machine. UPDATE=1 records them.
 */
for (const file of globSync(`${import.meta.dirname}/testdata/*.txt`).toSorted()) {
  const [title = '', ...rest] = readFileSync(file, 'utf8').split('\n')
  test(`${basename(file, '.txt')}: ${title.replace(/^# /, '')}`, () => {
    const [input = '', expected = ''] = rest.join('\n').split('\n----\n')
    const commands = input.split('\n').filter((line) => line !== '' && !line.startsWith('#'))
    const output = runHistory(commands)
    if (process.env['UPDATE'] === '1') writeFileSync(file, `${title}\n${input}\n----\n${output}\n`)
    else assert.equal(output, expected.trimEnd())
    if (!output.includes('REJECTED')) assertRestorable(commands)
  })
}

/**
 * Asserts that a machine restored at any position handles the remaining records like one that has read them
 * all.
 */
function assertRestorable(commands: readonly string[]): void {
  const { records, states } = run(commands)
  const stride = states.length > 100 ? Math.ceil(states.length / 10) : 1
  for (let at = 0; at < states.length; at += stride) {
    const { bytes, canonical } = states[at] as (typeof states)[number]
    const restored = restoreFeedMachine(bytes, canonical)
    assert.deepEqual(restored.encode(), bytes, 'restoring changes nothing')
    for (let position = at + 1; position < records.length; position++) {
      const record = records[position] as (typeof records)[number]
      assert.deepEqual(
        restored.step(position, record),
        states[position]?.effects,
        `restored at ${at}, record ${position}`,
      )
    }
    assert.deepEqual(restored.encode(), states.at(-1)?.bytes)
  }
}

/**
 * Runs a history through one machine. Returns, after each record, the effects, the state, and the canonical
 * chain as a store would pass it.
 */
function run(commands: readonly string[]) {
  const history = new History()
  for (const command of commands) history.command(command)
  const machine = createFeedMachine()
  let canonical = baseOf(history)
  const states = history.records.map((record, position) => {
    const effects = machine.step(position, record)
    canonical = follow(canonical, effects)
    const heads = machine.heads()
    const leader = machine.leader()
    const mismatch = machine.mismatch()?.block
    return { effects, bytes: machine.encode(), canonical, heads, leader, mismatch }
  })
  return { records: history.records, states }
}

/** The canonical chain when a feed begins. */
function baseOf({ records: [first] }: History): readonly BlockRef[] {
  assert.ok(first?.body.kind === 'generation')
  return [first.body.base]
}

function follow(canonical: readonly BlockRef[], effects: readonly FeedEffect[]): readonly BlockRef[] {
  let chain = canonical
  for (const effect of effects) {
    if (effect.kind === 'rebased') chain = [effect.rebase.base]
    if (effect.kind !== 'headMoved') continue
    const { undo, apply, to } = effect
    assert.deepEqual(
      chain.slice(chain.length - undo.length).toReversed(),
      undo,
      'undone blocks are at the head',
    )
    chain = [...chain.slice(0, chain.length - undo.length), ...apply]
    assert.deepEqual(chain.at(-1), to)
  }
  return chain
}

/**
 * A tree of blocks on which producers race, report wrong heads and parents, restart, and die in the middle of
 * a frame.
 */
const TREE =
  '1<0 2<1 3<2 4<3 5<4 2b<1 3b<2b 4b<3b 3c<2 4c<3c 5c<4c 1d<0 2d<1d 3d<2d 3c<2b 8<7 9<8 9b<8'.split(' ')
const producer = fc.constantFrom('m1', 'm2', 'm3')
const block = fc.constantFrom(...TREE.map((edge) => edge.split('<')[0] as string))
const edge = fc.constantFrom(...TREE).map((text) => text.replace('<', ' '))
const frame = fc.tuple(producer, edge).map(([p, blocks]) => `frame ${p} ${blocks}`)
const part = fc
  .tuple(producer, edge, fc.integer({ min: 1, max: 2 }))
  .map(([p, blocks, index]) => `frame ${p} ${blocks} ${index}/2`)
const head = fc
  .tuple(producer, block, fc.option(block, { freq: 2 }), fc.option(block, { freq: 1 }))
  .map(
    ([p, name, safe, final]) =>
      `head ${p} ${name}${safe ? ` safe=${safe}` : ''}${final ? ` finalized=${final}` : ''}`,
  )
const heartbeat = fc
  .tuple(producer, fc.constantFrom('serving', 'serving', 'serving', 'syncing'))
  .map(([p, phase]) => `heartbeat ${p} ${phase}`)
const restart = fc
  .tuple(producer, fc.integer({ min: 1, max: 3 }), fc.integer({ min: 1, max: 2 }))
  .map(([p, epoch, incarnation]) => `incarnation ${p} ${epoch} ${incarnation}`)
/**
 * A rebase that rarely matches the current head, and mostly has a serving peer. In those cases it must be
 * ignored.
 */
const rebase = fc
  .tuple(producer, block, fc.constantFrom('7', '7 finalized=6', '8 safe=8 finalized=3'))
  .map(([p, after, base]) => `rebase ${p} after=${after} base=${base}`)
const anyCommand = fc.oneof(
  { weight: 6, arbitrary: rebase },
  { weight: 12, arbitrary: head },
  { weight: 12, arbitrary: heartbeat },
  { weight: 4, arbitrary: frame },
  { weight: 2, arbitrary: part },
  { weight: 1, arbitrary: restart },
  { weight: 1, arbitrary: fc.constantFrom('raise operator 1', 'raise operator 2', 'raise operator 3') },
)
/**
 * Starts from a genesis, or from a block of a running node, which may have reported safe and finalized heads.
 */
const generation = fc.constantFrom(
  'generation m1',
  'generation m1 rewind',
  'generation m1 rewind base=2',
  'generation m1 base=2',
  'generation m1 base=2 safe=1',
  'generation m1 base=2 safe=2 finalized=1',
  'generation m1 base=2 finalized=2',
)
/** Random records, mixed with most of the tree's frames, so that most heads have complete frames. */
const plainHistories = fc
  .tuple(
    fc.array(fc.tuple(fc.nat(100), anyCommand), { minLength: 10, maxLength: 40 }),
    fc.array(fc.tuple(fc.nat(60), frame), { minLength: 15, maxLength: 25 }),
  )
  .map(([all, frames]) => [...all, ...frames].toSorted(([a], [b]) => a - b).map(([, command]) => command))
  .chain((commands) => generation.map((first) => [first, ...commands]))

/** A master derives a branch, as real ones do. Now and then one of its deltas is wrong. */
const derived = fc
  .tuple(
    producer,
    fc.constantFrom('1 2 3 4 5', '1 2 3c 4c 5c', '1 2b 3b 4b'),
    fc.integer({ min: 1, max: 5 }),
    fc.nat(30),
    fc.nat(12),
  )
  .map(([p, branch, length, wrong, final]) => {
    const blocks = branch.split(' ').slice(0, length)
    const delta = (i: number): string => (i === wrong ? 'x' : 'd')
    return [
      ...blocks.map((name, i) => `frame ${p} ${name} ${blocks[i - 1] ?? 0} delta=${delta(i)}`),
      `head ${p} ${blocks.at(-1)} finalized=${blocks[final] ?? 0}`,
    ]
  })
const mismatchHistories = fc
  .tuple(generation, fc.array(fc.oneof(derived, fc.tuple(anyCommand)), { minLength: 3, maxLength: 14 }))
  .map(([first, steps]) => [first, ...steps.flat()])
const histories = fc.oneof(plainHistories, mismatchHistories)

test('restoreFeedMachine yields the same decisions from every position of any history', async () => {
  await fc.assert(fc.property(histories, assertRestorable), { numRuns: 150 })
})

test('FeedMachine applies only complete frames, never reverts finality, and keeps safe and finalized canonical', async () => {
  await fc.assert(
    fc.property(histories, (commands) => {
      const complete = new Set<string>()
      let finalized = 0
      for (const { effects, canonical, heads } of run(commands).states) {
        for (const effect of effects) {
          if (effect.kind === 'frameComplete') complete.add(effect.frame.block.hash)
          if (effect.kind === 'headMoved') for (const { hash } of effect.apply) assert.ok(complete.has(hash))
        }
        assert.ok(heads !== undefined && heads.finalized.number >= finalized)
        finalized = heads.finalized.number
        const [base] = canonical as [BlockRef]
        for (const mark of [heads.finalized, heads.safe, heads.floor])
          if (mark.number >= base.number) assert.deepEqual(canonical[mark.number - base.number], mark)
        assert.ok(heads.safe.number === 0 || heads.safe.number >= finalized)
        assert.deepEqual(heads.floor, finalized > base.number ? heads.finalized : base)
      }
    }),
    { numRuns: 200 },
  )
})

test('FeedMachine agrees with the reference implementation on random histories', async () => {
  await fc.assert(
    fc.property(histories, (commands) => {
      const { records, states } = run(commands)
      const last = states.at(-1)
      assert.deepEqual(
        { ...last?.heads, leader: last?.leader, mismatch: last?.mismatch },
        decisionsOf(decideSlowly(records)),
      )
    }),
    { numRuns: 250 },
  )
})
function decisionsOf({
  head: decided,
  safe,
  finalized,
  floor,
  leader,
  mismatch,
}: ReturnType<typeof decideSlowly>) {
  return { head: decided, safe, finalized, floor, leader, mismatch }
}

test('FeedMachine tracks the highest schema and does not rank the operator who raises it', () => {
  const history = new History()
  const machine = createFeedMachine()
  const schemas = ['generation m1', 'raise operator 3', 'heartbeat m1', 'raise operator 2'].map((command) => {
    for (const record of history.command(command)) machine.step(history.records.length - 1, record)
    return machine.schema()
  })
  assert.deepEqual(schemas, [2, 3, 3, 3])
  assert.equal(restoreFeedMachine(machine.encode(), [refNamed('0')]).schema(), 3)
  assert.ok(!machine.publishingOrder('operator', () => true).includes('operator'))
})

test('a serving master with rules publishes before a leader without them', () => {
  const ranks = (commands: string[], ...withRules: string[]) => {
    const machine = createFeedMachine()
    runHistory(['generation m1', 'chain m1 1 2', 'head m1 2', 'heartbeat m1', ...commands], machine)
    return ['m1', 'm2', 'm3'].map((id) =>
      machine.publishingOrder(id, (one) => withRules.includes(one)).indexOf(id),
    )
  }
  const serving = ['heartbeat m2', 'heartbeat m3']
  assert.deepEqual(ranks(serving, 'm3'), [1, 2, 0])
  assert.deepEqual(ranks(serving, 'm1', 'm3'), [0, 1, 2])
  assert.deepEqual(ranks(serving), [0, 1, 2])
  assert.deepEqual(ranks(['heartbeat m2', 'heartbeat m3 syncing'], 'm3'), [0, 1, 2])
})

test('restoreFeedMachine refuses the state of a feed with a master quorum or a fence', () => {
  const stored = JSON.parse(fromUtf8(run(['generation m1']).states[0]?.bytes ?? assert.fail()))
  const restore = (fields: object) =>
    restoreFeedMachine(utf8(JSON.stringify({ ...stored, agree: 1, fenced: [], ...fields })), [refNamed('0')])
  assert.equal(restore({}).heads()?.head.number, 0)
  assert.throws(() => restore({ agree: 2 }), /new generation/)
  assert.throws(() => restore({ fenced: [{ master: 'm2', from: 1 }] }), /new generation/)
})

test('the encoded machine state stays small', () => {
  const { states } = run([
    'generation m1',
    'chain m1 1 40',
    'head m1 40',
    'heartbeat m1',
    'frame m2 40b 39',
    'heartbeat m2',
  ])
  assert.ok((states.at(-1)?.bytes.length ?? 0) < 12_000)
})

test('FeedMachine keeps the safe block when finality stalls beyond the retained chain', () => {
  const history = new History()
  const machine = createFeedMachine()
  const commands = ['generation', 'chain m1 1 5', 'head m1 5 safe=4 finalized=2']
  for (let to = 55; to < 65_700; to += 50) commands.push(`chain m1 ${to - 49} ${to}`, `head m1 ${to}`)
  for (const command of commands) history.command(command)
  history.records.forEach((record, position) => machine.step(position, record))
  const { head, safe, finalized } = machine.heads() ?? assert.fail()
  assert.deepEqual([head.number, safe.number, finalized.number], [65_655, 4, 2])
})

test('a dev node rewinds the head only as far as the feed can resume from', () => {
  const headsAfter = (...commands: readonly string[]): number | undefined => {
    const history = new History()
    const machine = createFeedMachine()
    for (const command of ['generation m1 rewind', 'chain m1 1 1030', 'head m1 1030', ...commands])
      history.command(command)
    history.records.forEach((record, position) => machine.step(position, record))
    return machine.heads()?.head.number
  }
  assert.equal(headsAfter('head m1 6', 'frame m1 7b 6', 'head m1 7b'), 7)
  assert.equal(headsAfter('head m1 5'), 1_030)
  // anvil starts empty, and then loads its chain again.
  assert.equal(headsAfter('head m1 0', 'chain m1 1031 1031', 'head m1 1031'), 1_031)
})
