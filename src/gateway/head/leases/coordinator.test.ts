import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { NO_ROLLBACKS } from '#ethereum/chain/block/decided-head.ts'
import { type CoordinatorInput, createCoordinator, lastKnown, stepCoordinator } from './coordinator.ts'
import { type GroupHead, indexOf } from './messages.ts'

const block = (number: number) => ({ number, hash: `0x${number}` as BlockHash })
const feedHead = (position: number, number: number): GroupHead => ({
  feed: '',
  position,
  head: block(number),
  safe: block(0),
  finalized: block(0),
})
const nodeHead = (position: number, number: number): GroupHead => ({
  ...feedHead(position, number),
  step: number,
})

/** Starts a term in which every member reports its last head, and returns the head that is then served. */
function takeOver(
  floor: GroupHead,
  highs: GroupHead[],
  { held, ready }: { held?: GroupHead; ready?: CoordinatorInput } = {},
): GroupHead {
  const members = Array.from(highs.keys(), String)
  const view = createCoordinator({ term: 2, members, floor, leaseMsMax: 1 }, 1, {
    endedMs: 0,
    held,
    nowMs: 0,
  })
  if (ready) stepCoordinator(view, ready, 0)
  for (const [i, high] of highs.entries()) {
    const message = { kind: 'report', round: view.round, nonce: 1, valid: undefined, high } as const
    stepCoordinator(view, { kind: 'message', from: String(i), message }, 0)
  }
  stepCoordinator(view, { kind: 'authority', untilMs: 1, voters: [] }, 0)
  assert.equal(view.phase.kind, 'open')
  return lastKnown(view)
}

test('a takeover keeps the block of a node head whose term did not know the last position', () => {
  for (const older of [feedHead(3, 3), nodeHead(3, 5)]) {
    assert.deepEqual(takeOver(nodeHead(0, 6), [older]), nodeHead(3, 6))
    assert.deepEqual(takeOver(feedHead(0, 0), [nodeHead(0, 7), older, nodeHead(1, 6)]), nodeHead(3, 7))
  }
})

test('a takeover keeps the safe and finalized blocks of such a head', () => {
  for (const tag of ['safe', 'finalized'] as const)
    assert.equal(takeOver({ ...nodeHead(0, 3), [tag]: block(2) }, [feedHead(3, 3)])[tag].number, 2)
})

test('a floor at a later position does not lower a leased node head', () => {
  assert.deepEqual(takeOver(feedHead(3, 3), [], { held: nodeHead(0, 6) }), nodeHead(3, 6))
})

test('a takeover does not return to a node head that is known to be older', () => {
  const old = nodeHead(0, 6)
  const lower = feedHead(9, 5)
  const rollbacks = { ...NO_ROLLBACKS, head: 9, headFrom: 6 }
  assert.deepEqual(
    takeOver(old, [lower], { ready: { kind: 'ready', head: lower, isEnd: false, rollbacks } }),
    lower,
  )
  assert.deepEqual(takeOver(old, [], { held: lower }), lower)
  for (const next of [
    feedHead(9, 6),
    nodeHead(indexOf(1, 0), 5),
    { ...nodeHead(0, 5), step: 7 },
    { ...lower, finalized: block(1) },
  ])
    assert.deepEqual(takeOver(old, [next]), next)
})
