/**
 * Tests for common mistakes in Plumtree implementations. Tests that need a complete overlay are in
 * sim/gossip.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TREE_OPTIONS, type TreeEffect, type TreeEvent, type TreeOptions } from './messages.ts'
import { Trees } from './trees.ts'

const to = 0
const WOKEN = { kind: 'woken' } as const
const gossip = (from: number, id: string, round = 1) =>
  ({ kind: 'gossip', from, to, notice: { id, tree: 't', round }, payload: 'same' }) as const
const ihave = (from: number, ...ids: string[]) =>
  ({ kind: 'ihave', from, to, notices: ids.map((id) => ({ id, tree: 't', round: 1 })) }) as const

/** Creates a node with the neighbours 1 and 2. */
function nodeWith(options: Partial<TreeOptions> = {}) {
  const trees = new Trees<number, string>(0, { ...TREE_OPTIONS, ...options }, { unit: () => 0.5 })
  const step = (event: TreeEvent<number, string>, nowMs = 0): string => {
    const effects: TreeEffect<number, string>[] = []
    trees.step(event, nowMs, effects)
    return effects
      .map((one) =>
        [one.kind, 'to' in one ? one.to : [], 'atMs' in one ? one.atMs : [], 'ids' in one ? one.ids : []]
          .flat()
          .join(' '),
      )
      .join(', ')
  }
  for (const peer of [1, 2]) step({ kind: 'neighbourUp', peer })
  return { trees, step }
}

test('equal payloads with different ids are both delivered, and never sent back to their sender', () => {
  const { step } = nodeWith()
  for (const id of ['a', 'b']) assert.equal(step(gossip(1, id)), 'gossip 2, deliver')
})

test('every duplicate triggers a prune, even on a lazy link, and lazy links receive ids in one batch', () => {
  const { step } = nodeWith()
  step(gossip(1, 'a'))
  step({ kind: 'prune', from: 2, to, tree: 't' })
  for (let i = 0; i < 2; i++) assert.equal(step(gossip(2, 'a')), 'prune 2')
  assert.deepEqual(
    [step(gossip(1, 'b')), step(gossip(1, 'c')), step(WOKEN, 50)],
    ['wake 50, deliver', 'deliver', 'ihave 2'],
  )
})

test('an arriving payload cancels its timer and makes its link eager', () => {
  const { trees, step } = nodeWith()
  step({ kind: 'prune', from: 1, to, tree: 't' })
  step(ihave(2, 'a'))
  step(gossip(1, 'a'))
  assert.deepEqual([step(WOKEN, 1_000), trees.lazyIn('t')], ['', []])
})

test('missing ids are grafted from each announcer in turn, after jitter, and then left to anti-entropy', () => {
  const { trees, step } = nodeWith()
  assert.equal(step(ihave(1, 'a', 'b')), 'wake 125')
  step(ihave(2, 'a', 'b'))
  assert.deepEqual(
    [125, 175, 225].map((nowMs) => step(WOKEN, nowMs)),
    ['wake 175, graft 1 a b', 'wake 225, graft 2 a b', 'repair, repair'],
  )
  assert.equal(trees.sizes().missing, 0)
})

test('a neighbour that went down is not grafted, and is eager when it returns', () => {
  const { trees, step } = nodeWith()
  step({ kind: 'prune', from: 1, to, tree: 't' })
  step(ihave(1, 'a'))
  step({ kind: 'neighbourDown', peer: 1 })
  assert.deepEqual([step(WOKEN, 200), trees.lazyIn('t')], ['repair', []])
})

test('a lazy link replaces the eager one only after the payload arrives seven rounds later', () => {
  const { step } = nodeWith()
  assert.doesNotMatch(step(ihave(2, 'a', 'b')), /graft|prune/)
  assert.doesNotMatch(step(gossip(1, 'a', 7)), /graft|prune/)
  assert.match(step(gossip(1, 'b', 8)), /graft 2, prune 1$/)
})

test('an id is retained longer than its payload', () => {
  const { step } = nodeWith({ payloadsMax: 1 })
  for (const id of ['a', 'b']) step(gossip(1, id))
  assert.equal(step({ kind: 'graft', from: 2, to, trees: ['t'], ids: ['a', 'b'] }), 'gossip 2')
  assert.equal(step(gossip(2, 'a')), 'prune 2')
})

test('the least recently used tree is evicted first', () => {
  const { trees, step } = nodeWith({ treesMax: 2 })
  for (const tree of ['t', 'u']) step({ kind: 'prune', from: 2, to, tree })
  step(gossip(1, 'a'))
  step({ kind: 'prune', from: 2, to, tree: 'v' })
  assert.deepEqual(
    ['t', 'u', 'v'].map((tree) => trees.lazyIn(tree)),
    [[2], [], [2]],
  )
})

test('a node that loses its parent grafts without waiting for a timer', () => {
  const { step } = nodeWith()
  step(gossip(1, 'a'))
  assert.equal(step({ kind: 'neighbourDown', peer: 1 }), 'graft 2')
})

test('two reordered payloads leave a node with one eager link', () => {
  const { step } = nodeWith()
  step(gossip(1, 'a'))
  step(gossip(2, 'b'))
  assert.deepEqual([step(gossip(1, 'b')), step(gossip(2, 'a'))], ['prune 1', ''])
})
