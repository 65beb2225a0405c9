/**
 * Scaled-down versions of the studies in README.md, and regression tests for problems that appear only
 * in a complete gossip network.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { POLICIES, runAdmission } from './collapse.ts'
import { crash } from './crash.ts'
import { clustering, meanPath, symmetry } from './graph.ts'
import { grow, nodeWith } from './grow.ts'
import { type Action, play, type Script } from './playground.ts'
import { measureRule, TREE_RULES } from './tree-rules.ts'
import { World } from './world.ts'

const grown = grow(500, createPrng(1), 20)
const FROM_F: Action = { kind: 'broadcast', node: 5 }
const article = (mode: Script['mode'], ...actions: Action[]) =>
  play({ seed: '1', preset: 'article', mode, actions })
const payloadsIn = (moments: ReturnType<typeof play>, action: number): string =>
  moments
    .flatMap((moment) => (moment.action === action ? moment.log : []))
    .flatMap((line) => /(\S+) gossip/.exec(line)?.[1] ?? [])
    .sort()
    .join(' ')

test('clustering, meanPath and symmetry match known values for small graphs', () => {
  const graph = [[1, 2], [0, 2], [0, 1, 3], [2]]
  assert.deepEqual(
    [clustering(graph), meanPath(graph), symmetry([[1], []])].map((value) => value.toFixed(3)),
    ['0.583', '1.333', '0.000'],
  )
})

test('concurrent joins through one contact converge to a connected, symmetric overlay despite loss and reordering', () => {
  for (let seed = 1; seed <= 10; seed++) {
    const prng = createPrng(seed)
    let loss = 0.1
    const nodes = Array.from({ length: 100 }, (_, self) => nodeWith(self, { active: [] }, prng))
    const world = new World(nodes, prng, {
      contact: () => 0,
      delayMs: () => (prng.chance(loss) ? undefined : prng.between(1, 20)),
    })
    for (let i = 0; i < 4; i++) world.triggerAll('cycle').runUntilIdle()
    assert.ok(symmetry(world.graph()) < 1)
    loss = 0
    for (const kind of ['probe', 'cycle', 'probe', 'cycle', 'probe', 'probe'] as const)
      world.triggerAll(kind).runUntilIdle()
    assert.deepEqual(
      [symmetry(world.graph()), world.broadcast(0).runUntilIdle().reached.size],
      [1, 100],
      `seed ${seed}`,
    )
    for (const [self, { active, passive }] of nodes.entries())
      assert.equal(new Set([self, ...active, ...passive]).size, 1 + active.length + passive.length)
  }
})

test('the first broadcast floods, and later ones send N − 1 payloads and no grafts, even with jitter', () => {
  const prng = createPrng(1)
  const world = new World(grown, prng, { delayMs: () => prng.between(1, 10) })
  assert.equal(world.broadcast(7).runUntilIdle().sent.gossip, world.graph().flat().length - 499)
  for (let i = 0; i < 5; i++) {
    const { gossip, graft } = world.broadcast(7).runUntilIdle().sent
    assert.deepEqual([gossip, graft], [499, undefined])
  }
})

test('a broadcast reaches all survivors immediately after 50 % of nodes fail, and with rejoin after 95 % fail', () => {
  assert.deepEqual(crash(grown, { share: 0.5, detector: 'break', rejoins: false }, createPrng(1)), [1, 1, 1])
  assert.equal(crash(grown, { share: 0.95, detector: 'keep-alive', rejoins: true }, createPrng(1))[2], 1)
})

test('per-origin trees are as shallow as a flood, while trees keyed by the last three nodes keep grafting', () => {
  const origins = Array.from({ length: 12 }, (_, i) => 40 * i)
  const measure = (name: keyof typeof TREE_RULES) =>
    measureRule(grown, { rule: TREE_RULES[name], origins }, createPrng(1))
  const { lastHop, redundancy, grafts } = measure('per origin')
  assert.deepEqual([lastHop, redundancy, grafts], [measure('flood').lastHop, 0, 0])
  assert.ok(measure('last three nodes').grafts > 5)
})

test('admission with ten slots collapses at 150 nodes only if scans share the slots', () => {
  const cured = POLICIES['separate, rare and narrow scans']
  assert.ok(runAdmission(150, { ...POLICIES['shared slots'], syncs: cured.syncs }, createPrng(1)).syncs < 0.5)
  assert.ok(runAdmission(150, cured, createPrng(1)).syncs >= 0.99)
})

test('the article preset needs 20, 10, 10 messages in tree mode and 20, 13, 10 in article mode', () => {
  const counts = (mode: Script['mode']) =>
    article(mode, FROM_F, FROM_F, FROM_F)
      .at(-1)
      ?.broadcasts.map(({ payloads }) => payloads)
      .join()
  assert.deepEqual([counts('tree'), counts('article'), counts('flood')], ['20,10,10', '20,13,10', '20,20,20'])
  const second = payloadsIn(article('article', FROM_F, FROM_F), 1)
  assert.match(second, /I→H/)
  assert.doesNotMatch(second, /H→I|I→J|J→I|A→D|D→A/)
})

test('the broadcast tree routes around a slow node and replaces a failed bridge with new links', () => {
  assert.match(payloadsIn(article('tree', FROM_F, { kind: 'slow', node: 6 }, FROM_F, FROM_F), 3), /I→H/)
  assert.equal(article('tree', FROM_F, { kind: 'kill', node: 7 }, FROM_F).at(-1)?.broadcasts[1]?.reached, 9)
})
