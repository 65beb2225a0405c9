import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { resultText } from '#ethereum/rpc/server/errors.ts'
import { type BodyRequester, createBlockReader } from './read-block.ts'

test('BlockReader.parentOf returns undefined if the number does not match the hash', async () => {
  const json = resultText('1', '{"number":"0x9","parentHash":"0x08"}')
  const request: BodyRequester = async () => ({ batch: false, items: [{ kind: 'responded', json }] })
  const reader = createBlockReader({ request, clock: createVirtualClock() }, new AbortController().signal)
  const hash = '0x09' as BlockHash
  assert.deepEqual(await reader.parentOf({ number: 9, hash }), { number: 8, hash: '0x08' })
  assert.equal(await reader.parentOf({ number: 500, hash }), undefined)
})

test('during an outage, only a reader that waits gets a block from a member that returns', async (t) => {
  const clock = createVirtualClock()
  const hasOutage = (): boolean => clock.nowMs() < 20_000
  const request: BodyRequester = async () => ({
    batch: false,
    items: [{ kind: 'responded', json: resultText('1', hasOutage() ? 'null' : '[]') }],
  })
  const reads = (['fail', 'wait'] as const).map((onOutage) =>
    createBlockReader({ request, clock, hasOutage }, t.signal, onOutage).part(
      '0x09' as BlockHash,
      'receipts',
    ),
  )
  await clock.advance(25_000)
  assert.deepEqual(await Promise.all(reads), [undefined, '[]'])
})
