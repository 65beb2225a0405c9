/**
 * Tests for common mistakes in HyParView implementations. Tests that need a complete overlay are in
 * sim/gossip.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { PEER_OPTIONS, type PeerEffect, type PeerEvent } from './messages.ts'
import { PeerSets } from './peer-sets.ts'

const to = 0
const sampleOf = (peers: readonly number[], age = 0) => ({ peers, ages: peers.map(() => age) })

function nodeWith(active: readonly number[], passive: readonly number[] = []) {
  const node = new PeerSets<number>(0, PEER_OPTIONS, createPrng(1))
  const effectsOf = (event: PeerEvent<number>): PeerEffect<number>[] => {
    const effects: PeerEffect<number>[] = []
    node.step(event, effects)
    return effects
  }
  const step = (event: PeerEvent<number>): string =>
    effectsOf(event)
      .map((one) =>
        [one.kind, 'to' in one ? one.to : [], 'priority' in one ? one.priority : []].flat().join(' '),
      )
      .join(', ')
  for (const from of active) step({ kind: 'accept', from, to })
  step({ kind: 'shuffleReply', from: 1, to, sample: sampleOf(passive) })
  return { node, step, effectsOf }
}

test('a join sends accept before neighbourUp, and starts a walk at every other neighbour', () => {
  assert.equal(
    nodeWith([1, 2]).step({ kind: 'join', from: 9, to }),
    'accept 9, neighbourUp, forwardJoin 1, forwardJoin 2',
  )
})

test('forwardJoin links the joiner at a dead end, and adds it to the passive set with three hops left', () => {
  const walk = { kind: 'forwardJoin', from: 1, to, joiner: 9, ttl: 3 } as const
  assert.equal(nodeWith([1]).step(walk), 'accept 9, neighbourUp')
  const { node, step } = nodeWith([1, 2])
  assert.equal(step(walk), 'forwardJoin 2')
  assert.deepEqual(node.passive, [9])
})

test('a full node rejects a low-priority request and evicts a neighbour for a high-priority one', () => {
  const { step } = nodeWith([1, 2, 3, 4, 5])
  assert.match(step({ kind: 'neighbour', from: 9, to, priority: 'low' }), /^reject 9, keepAlive/)
  assert.match(step({ kind: 'neighbour', from: 9, to, priority: 'high' }), /^accept 9, disconnect [1-5]/)
})

test('a shuffle ends at its last hop, and a reply to a dead origin is not sent to any other node', () => {
  const { node, step } = nodeWith([1, 2], [7])
  const shuffle = { kind: 'shuffle', from: 1, to, origin: 9, sample: sampleOf([9, 0, 2]) } as const
  assert.equal(step({ ...shuffle, ttl: 2 }), 'shuffle 2')
  assert.equal(step({ ...shuffle, ttl: 1 }), 'shuffleReply 9')
  assert.equal(step({ kind: 'peerLost', peer: 9 }), '')
  assert.deepEqual([node.active, node.passive], [[1, 2], [7]])
})

test('passive entries that were sent in a shuffle are evicted first', () => {
  const passive = Array.from({ length: 30 }, (_, i) => 100 + i)
  const { node, effectsOf } = nodeWith([1], passive)
  const [reply] = effectsOf({ kind: 'shuffle', from: 1, to, origin: 9, ttl: 1, sample: sampleOf([7, 8, 9]) })
  assert.equal(reply?.kind, 'shuffleReply')
  assert.deepEqual(
    new Set(passive.filter((peer) => !node.passive.includes(peer))),
    new Set(reply.sample.peers),
  )
})

test('a passive entry expires if no node sees it alive, even while other nodes forward it', () => {
  const { node, step } = nodeWith([1, 2, 3, 4, 5], [8, 9])
  for (let age = 0; age <= PEER_OPTIONS.ageCyclesMax; age++) {
    step({ kind: 'shuffleReply', from: 1, to, sample: { peers: [8, 9], ages: [0, age] } })
    step({ kind: 'cycle' })
  }
  assert.deepEqual(node.passive, [8])
})

test('an evicted node contacts a passive peer immediately only if it has few links left', () => {
  const evicted = (active: number[]) => nodeWith(active, [7]).step({ kind: 'disconnect', from: 1, to })
  assert.equal(evicted([1, 2, 3, 4]), 'neighbourDown')
  assert.match(evicted([1, 2, 3]), /^neighbourDown, neighbour [17] low$/)
})

test('a node that loses its last neighbour sends high-priority requests, then looks for a contact', () => {
  const { step } = nodeWith([1], [7])
  assert.equal(step({ kind: 'peerLost', peer: 1 }), 'neighbourDown, neighbour 7 high')
  assert.equal(step({ kind: 'peerLost', peer: 7 }), 'findContact')
  assert.equal(step({ kind: 'cycle' }), 'findContact')
})
