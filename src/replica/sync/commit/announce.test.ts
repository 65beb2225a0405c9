import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { RecordBody } from '#cluster/feed/records/records.ts'
import { createFeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import { heartbeatAt, Feed, headAt, partsOf } from '#replica/sync/testing/feed.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { announcingStep } from './announce.ts'

const heartbeat = (frame: Frame): RecordBody => heartbeatAt(refOf(frame.block.header))

/**
 * Sets up a feed on which the leader m1 has published blocks 1 to 4 of nine. `short` is a sibling of block 2.
 */
async function reader() {
  const feed = new Feed()
  await feed.begin()
  const chain = feed.branch(undefined, '', 9)
  const at = (number: number) => chain[number - 1] as Frame
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  const clock = createVirtualClock()
  const step = announcingStep(createFeedMachine(), { sharedStatus, clock })
  let next = 0
  /** Applies these records and returns the announced block number. */
  const publish = async (master: string, ...bodies: RecordBody[]): Promise<number> => {
    await feed.publish(master, ...bodies)
    for (const { bytes } of await feed.log.read(next, { maxBytes: 1 << 20 }))
      step(next++, decodeRecord(bytes))
    return sharedStatus.announcedNumber()
  }
  await publish(
    'm1',
    ...chain.slice(0, 4).flatMap((frame) => partsOf(frame)),
    headAt(at(4)),
    heartbeat(at(4)),
  )
  const short = feed.block(at(1), 'short', 1)
  const stepDown = () => publish('m1', ...partsOf(short), headAt(short))
  const publishAsDuplicate = (body: RecordBody): number => {
    step(next, { schema: 1, cluster: 'test', producer: 'm1', epoch: 1, incarnation: 2n, sequence: 1, body })
    return sharedStatus.announcedNumber()
  }
  return { at, short, sharedStatus, clock, publish, stepDown, publishAsDuplicate }
}

test("a heartbeat's head stays announced while its master publishes the blocks below it", async () => {
  const { at, publish } = await reader()
  assert.equal(await publish('m1', heartbeat(at(9))), 9)
  assert.equal(await publish('m1', ...partsOf(at(5)), headAt(at(5))), 9)
})

test("a lower head event retracts the preceding heartbeat's head at once", async () => {
  const { at, publish, stepDown } = await reader()
  await publish('m1', heartbeat(at(9)))
  assert.equal(await stepDown(), 2)
})

test('a stale heartbeat appended after a lower head event counts until the next heartbeat', async () => {
  const { at, short, publish, stepDown } = await reader()
  await stepDown()
  assert.equal(await publish('m1', heartbeat(at(4))), 4)
  assert.equal(await publish('m1', heartbeat(short)), 2)
})

test("a master that lagged its node retracts its heartbeat's head without a lower head event", async () => {
  const { at, short, publish, stepDown } = await reader()
  await publish('m2', headAt(at(1)))
  await stepDown()
  assert.equal(await publish('m2', heartbeat(at(4))), 4)
  assert.equal(await publish('m2', headAt(short), heartbeat(short)), 2)
})

test("a dead master's last heartbeat counts for 30 s, however many heartbeats the others send", async () => {
  const { at, short, clock, publish, stepDown } = await reader()
  await stepDown()
  await publish('m2', heartbeat(at(4)))
  for (let second = 0; second <= 30; second++) {
    assert.equal(await publish('m1', heartbeat(short)), 4)
    await clock.advance(1_000)
  }
  assert.equal(await publish('m1', heartbeat(short)), 2)
})

test('a lower cluster head retracts the announcements of all masters at once', async () => {
  const { at, publish, stepDown } = await reader()
  await publish('m2', heartbeat(at(9)))
  assert.equal(await stepDown(), 2)
})

test("the cluster head stays announced when the only master's node loses blocks", async () => {
  const { at, publish } = await reader()
  assert.equal(await publish('m1', heartbeat(at(2))), 4)
})

test("announcements from a duplicate of a master's ID are ignored", async () => {
  const { at, publish, publishAsDuplicate } = await reader()
  assert.equal(await publish('m2', heartbeat(at(6))), 6)
  assert.equal(publishAsDuplicate(heartbeat(at(9))), 6)
})

test("a number read ahead from the feed's end stays announced until its record is applied", async () => {
  const { at, sharedStatus, publish, stepDown } = await reader()
  sharedStatus.announceAhead(9, 99)
  sharedStatus.announceAhead(8, 100)
  await publish('m2', heartbeat(at(5)))
  assert.equal(await stepDown(), 9)
  sharedStatus.setApplied(100)
  assert.equal(sharedStatus.announcedNumber(), 9)
  sharedStatus.setApplied(101)
  assert.equal(sharedStatus.announcedNumber(), 2)
})
