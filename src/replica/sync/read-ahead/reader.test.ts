import assert from 'node:assert/strict'
import { setImmediate } from 'node:timers/promises'
import test from 'node:test'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { stored } from '#store/testing/stored.ts'
import { readAhead, type ReaderBatch } from './reader.ts'

/** Large enough that each record is a message of its own. */
const RECORD_BYTES = 600_000
const RECORDS = 9

test('readAhead keeps unacknowledged bytes under its limit plus one message, and resumes on acknowledgement', async () => {
  const feed = createMemoryRecordLog()
  await feed.append(Array.from({ length: RECORDS }, () => new Uint8Array(RECORD_BYTES)))
  const sent: ReaderBatch[] = []
  let taken: (order: { consumedBytes: number }) => void = () => {}
  const box = {
    post: (message: ReaderBatch) => void sent.push(message),
    onMessage: (handler: typeof taken) => void (taken = handler),
  }
  const stretch = {
    from: 0,
    end: RECORDS,
    verify: 'digest',
    hasPartialState: false,
    aheadBytesMax: 2 * RECORD_BYTES,
  } as const
  const parts = { feed, compress: stored, box }
  const done = readAhead(stretch, parts, new AbortController().signal)
  for (let of = 0; of < RECORDS; of++) {
    // The feed is in memory, so after these turns the reader can only be waiting for an acknowledgement.
    for (let turn = 0; turn < 50; turn++) await setImmediate()
    assert.equal(sent.length, Math.min(RECORDS, of + 2))
    taken({ consumedBytes: sent[of]?.bytes ?? 0 })
  }
  await done
  assert.deepEqual(
    sent.flatMap(({ records }) => records.map(({ position }) => position)),
    Array.from({ length: RECORDS }, (_, i) => i),
  )
})
