import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createSimFixture } from '#sim/control/testing/fixture.ts'
import { type JournalRecord, openJournal } from './journal.ts'
import type { DiskDeps } from './metadata-file.ts'

const open = (deps: DiskDeps, index = 0, term = 0) =>
  openJournal({ segmentBytesMax: 400, snapshot: { index, term } }, deps)
const record = (term: number, ...indexes: number[]): JournalRecord => ({
  hardState: { term, vote: 2, commit: 0 },
  entries: indexes.map((index) => ({ index, term, data: '' })),
})
const ids = ({ entries }: JournalRecord): string =>
  entries.map(({ term, index }) => `${term}/${index}`).join(' ')

test('replay lets a later entry replace the one at its index and all after it', async (t) => {
  const deps = createSimFixture(t).newDisk()
  const { journal } = await open(deps)
  await journal.write(record(1, 1, 2, 3, 4))
  await journal.write(record(2, 2))
  assert.equal(ids(await open(deps)), '1/1 2/2')
  assert.equal(ids(await open(deps, 2, 2)), '')
})

test('trim keeps the vote when it drops the segments that a snapshot covers', async (t) => {
  const deps = createSimFixture(t).newDisk()
  const { journal } = await open(deps)
  for (let index = 1; index <= 20; index++) await journal.write(record(1, index))
  await journal.trim(20)
  assert.equal((await deps.disk.list()).filter((name) => name.endsWith('.log')).length, 1)
  assert.deepEqual((await open(deps, 20, 1)).hardState, record(1).hardState)
})

test('replay drops the old branch exactly once after a crash during snapshot installation', async (t) => {
  const deps = createSimFixture(t).newDisk()
  await (await open(deps)).journal.write(record(1, 1, 2, 3, 4))
  const again = await open(deps, 2, 5)
  assert.deepEqual([ids(again), again.hardState], ['', { term: 5, vote: 0, commit: 0 }])
  await again.journal.write(record(5, 3))
  assert.equal(ids(await open(deps, 2, 5)), '5/3')
})

test('openJournal truncates a torn tail but rejects corruption before a synced record', async (t) => {
  const deps = createSimFixture(t).newDisk()
  const { journal } = await open(deps)
  for (const index of [1, 2, 3]) await journal.write(record(1, index))
  const file = await deps.disk.open((await deps.disk.list())[0] ?? '')
  await file.truncate((await file.size()) - 1)
  await assert.rejects(open(deps), { code: 'control/damaged' })
  await deps.disk.remove('synced-end') // as if the last record had not been synced
  assert.equal(ids(await open(deps)), '1/1 1/2')
  await file.write(100, [Uint8Array.of(0)])
  await assert.rejects(open(deps), { code: 'control/damaged' })
})

test('a failed sync closes the journal and discards the record', async (t) => {
  const deps = createSimFixture(t).newDisk()
  const { journal } = await open(deps)
  deps.hardware.faults.failSync = 1
  await assert.rejects(journal.write(record(1, 1)), { code: 'disk/failed' })
  deps.hardware.faults.failSync = 0
  await assert.rejects(journal.write(record(1, 1)), { code: 'feed/closed' })
  await assert.rejects(journal.log.untilBroken(t.signal), { code: 'disk/failed' })
  assert.equal(ids(await open(deps)), '')
})
