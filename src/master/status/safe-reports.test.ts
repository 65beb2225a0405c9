import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { SafeReports } from './safe-reports.ts'

const block = (number: number) => ({ number, hash: `0x${number}` as BlockHash })

for (const [name, events, expected] of [
  ['publishes the lower block of a running node', [257, 248], [257, 248]],
  ['withholds the lower block of a restarted node', [257, 'reconnect', 240, 240, 258], [257, 258]],
  ['withholds a lower block after a failed poll', [257, 'fail', 240, 240], [257]],
  ['withholds a lower block after a restart of the master', [240, 240, 257], [257]],
  [
    'publishes what the consensus client sets after a restart',
    [257, 'reconnect', 240, 248, 240],
    [257, 248, 240],
  ],
] as const)
  test(`SafeReports ${name}`, () => {
    const reports = new SafeReports(() => ({ head: block(260), safe: block(257) }))
    let connection = 1
    const published = [...events].flatMap((event) => {
      if (event === 'reconnect') connection++
      if (event === 'fail') reports.interrupt()
      return typeof event === 'number' ? (reports.filter(block(event), connection)?.number ?? []) : []
    })
    assert.deepEqual(published, expected)
  })

test('SafeReports withholds lower blocks while a restarted node imports lost blocks again', () => {
  const reports = new SafeReports(() => ({ head: block(260), safe: block(257) }))
  const published = (head: number, safe: number) => reports.filter(block(safe), 1, head)?.number
  for (let head = 250; head < 260; head++) assert.equal(published(head, head - 3), undefined)
  assert.equal(published(260, 257), 257)
  assert.equal(published(261, 250), 250)
})
