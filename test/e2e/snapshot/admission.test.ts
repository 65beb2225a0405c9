/** Download slots for replicas that fetch chunks from peers, on a virtual clock. */
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import test from 'node:test'
import { Fault } from '#base/lib/fault.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import {
  objectReadHandlers,
  PEER_DOWNLOADS_MAX,
  peerObjects,
  PIECE_BYTES,
} from '#cluster/snapshot/repository/peer.ts'
import { Repository } from '#cluster/snapshot/repository/repository.ts'
import { createStateResponder, createStateRequester } from '#cluster/link/codec/state-sync.ts'
import { memoryRepository } from './memory-objects.ts'

async function setUp() {
  const clock = createVirtualClock()
  const { objects, repository } = memoryRepository()
  const long = await repository.put(new Uint8Array(PIECE_BYTES + 1))
  const short = await repository.put(Uint8Array.of(1))
  const createServer = () => createStateResponder(objectReadHandlers(objects, objects, { clock }))
  const peer = (handler: ReturnType<typeof createServer>, callerName?: string): ObjectStore =>
    peerObjects(
      'peer',
      { dial: async () => createStateRequester(handler), clock, callerName },
      new AbortController().signal,
    )
  const over = (...locations: ObjectStore[]) =>
    new Repository(
      { now: () => locations, pause: () => clock.sleep(1_000).then(() => true) },
      { sha256: async (bytes) => hash('sha256', bytes), checksum },
    )
  const full = createServer()
  for (let i = 0; i < PEER_DOWNLOADS_MAX; i++) await over(peer(full, `r${i}`)).get(long)
  return { clock, long, short, createServer, peer, over, full }
}

test('a replica waits while all download slots are in use, and gets the slot of one that has stopped', async () => {
  const { clock, long, peer, over, full } = await setUp()
  let isDone = false
  void over(peer(full, 'late'))
    .get(long)
    .then(() => (isDone = true))
  for (let round = 0; round < 4; round++) {
    await clock.advance(5_000)
    for (let i = 0; i < PEER_DOWNLOADS_MAX; i++) await over(peer(full, `r${i}`)).get(long)
  }
  assert.equal(isDone, false)
  await clock.advance(12_000)
  assert.equal(isDone, true)
})

test('a replica skips a busy peer, and dials an unreachable one only once', async () => {
  const { long, createServer, peer, over, full } = await setUp()
  let calls = 0
  const absent = peer(() => Promise.reject(new Fault('net/timeout', `call ${++calls}`)), 'late')
  const repository = over(absent, peer(full, 'late'), peer(createServer(), 'late'))
  for (let i = 0; i < 3; i++) assert.equal((await repository.get(long)).length, long.bytes)
  assert.equal(calls, 1)
})

test('a short chunk and a command need no download slot', async () => {
  const { long, short, peer, over, full } = await setUp()
  assert.equal((await over(peer(full, 'late')).get(short)).length, 1)
  assert.equal((await over(peer(full)).get(long)).length, long.bytes)
})
