import '#test/support/core.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Frame, refOf } from '#chain/block/frame.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import type { RecordBody } from '#feed/records/records.ts'
import { createFeedMachine } from '#feed/fork-choice/machine.ts'
import { beatAt, Feed, headAt, partsOf } from '#replica/sync/testing/feed.ts'
import { BOARD_BYTES, createBoard } from '#store/progress/shared-status.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { announcingStep } from './announce.ts'

const beat = (frame: Frame): RecordBody => beatAt(refOf(frame.block.header))

/**
 * Sets up a feed on which the leader m1 has published blocks 1 to 4 of nine. `short` is a sibling of block 2.
 */
async function reader() {
  const feed = new Feed()
  await feed.begin()
  const chain = feed.branch(undefined, '', 9)
  const at = (number: number) => chain[number - 1] as Frame
  const board = createBoard(new SharedArrayBuffer(BOARD_BYTES))
  const clock = createVirtualClock()
  const step = announcingStep(createFeedMachine(), { board, clock })
  let next = 0
  /** Applies these records and returns the announced block number. */
  const say = async (master: string, ...bodies: RecordBody[]): Promise<number> => {
    await feed.say(master, ...bodies)
    for (const { bytes } of await feed.log.read(next, { maxBytes: 1 << 20 }))
      step(next++, decodeRecord(bytes))
    return board.announcedNumber()
  }
  await say('m1', ...chain.slice(0, 4).flatMap((frame) => partsOf(frame)), headAt(at(4)), beat(at(4)))
  const short = feed.block(at(1), 'short', 1)
  const stepDown = () => say('m1', ...partsOf(short), headAt(short))
  const sayAsTwin = (body: RecordBody): number => {
    step(next, { schema: 1, cluster: 'test', producer: 'm1', epoch: 1, incarnation: 2n, sequence: 1, body })
    return board.announcedNumber()
  }
  return { at, short, board, clock, say, stepDown, sayAsTwin }
}

test("a heartbeat's head stays announced while its master publishes the blocks below it", async () => {
  const { at, say } = await reader()
  assert.equal(await say('m1', beat(at(9))), 9)
  assert.equal(await say('m1', ...partsOf(at(5)), headAt(at(5))), 9)
})

test("a lower head event retracts the preceding heartbeat's head at once", async () => {
  const { at, say, stepDown } = await reader()
  await say('m1', beat(at(9)))
  assert.equal(await stepDown(), 2)
})

test('a stale heartbeat appended after a lower head event counts until the next heartbeat', async () => {
  const { at, short, say, stepDown } = await reader()
  await stepDown()
  assert.equal(await say('m1', beat(at(4))), 4)
  assert.equal(await say('m1', beat(short)), 2)
})

test("a master that lagged its client retracts its heartbeat's head without a lower head event", async () => {
  const { at, short, say, stepDown } = await reader()
  await say('m2', headAt(at(1)))
  await stepDown()
  assert.equal(await say('m2', beat(at(4))), 4)
  assert.equal(await say('m2', headAt(short), beat(short)), 2)
})

test("a dead master's last heartbeat counts for 30 s, however many heartbeats the others send", async () => {
  const { at, short, clock, say, stepDown } = await reader()
  await stepDown()
  await say('m2', beat(at(4)))
  for (let second = 0; second <= 30; second++) {
    assert.equal(await say('m1', beat(short)), 4)
    await clock.advance(1_000)
  }
  assert.equal(await say('m1', beat(short)), 2)
})

test('a lower cluster head retracts the announcements of all masters at once', async () => {
  const { at, say, stepDown } = await reader()
  await say('m2', beat(at(9)))
  assert.equal(await stepDown(), 2)
})

test("the cluster head stays announced when the only master's client loses blocks", async () => {
  const { at, say } = await reader()
  assert.equal(await say('m1', beat(at(2))), 4)
})

test("announcements from a fenced master or from a duplicate of a master's ID are ignored", async () => {
  const { at, say, sayAsTwin } = await reader()
  assert.equal(await say('m2', beat(at(9))), 9)
  assert.equal(await say('m1', { kind: 'fence', master: 'm2', from: 5 }), 4)
  assert.equal(await say('m2', beat(at(9))), 4)
  assert.equal(sayAsTwin(beat(at(9))), 4)
})

test("a number read ahead from the feed's end stays announced until its record is applied", async () => {
  const { at, board, say, stepDown } = await reader()
  board.announceAhead(9, 99)
  board.announceAhead(8, 100)
  await say('m2', beat(at(5)))
  assert.equal(await stepDown(), 9)
  board.setApplied(100)
  assert.equal(board.announcedNumber(), 9)
  board.setApplied(101)
  assert.equal(board.announcedNumber(), 2)
})
