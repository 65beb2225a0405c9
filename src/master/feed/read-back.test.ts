import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { encodeRecord } from '#cluster/feed/codec/record.ts'
import { hashOf, History, refNamed } from '#cluster/feed/fork-choice/testing/history.ts'
import { ReadBack } from './read-back.ts'

function after(commands: readonly string[]): ReadBack {
  const history = new History()
  for (const command of ['generation m1', ...commands]) history.command(command)
  const readBack = new ReadBack('m1', createPrng(1), { onAlarm: () => {}, onLease: () => {} })
  for (const [position, record] of history.records.entries())
    readBack.apply({ position, bytes: encodeRecord(record) })
  return readBack
}

test('no part of ReadBack remembers an early master after many others have come and gone', () => {
  const visits = Array.from({ length: 200 }, (_, i) => [
    `heartbeat visitor${i}x serving client=c${i}`,
    `frame visitor${i}x 1 0 1/2`,
    'heartbeat m1 serving client=a',
  ])
  const saved = JSON.stringify(after(visits.flat()).state(), (_, value: unknown) =>
    typeof value === 'bigint' ? String(value) : value,
  )
  assert.equal(new Set(saved.match(/visitor\d+x/g)).size, 63)
})

test('a master holds up the feed only while it stands still, and a syncing master is far ahead', () => {
  const ahead = 'heartbeat m2 syncing head=65'
  for (const [commands, expected] of [
    [[ahead], true],
    [['heartbeat m2 syncing head=64'], false],
    [['heartbeat m1 syncing head=65'], false],
    [[ahead, 'heartbeat m2 serving head=65'], false],
    [[ahead, 'chain m1 1 1', 'head m1 1'], false],
  ] as const)
    assert.equal(after(commands).isHoldingUp({ number: 0, hash: '0x' as never }), expected, commands.join())
})

test('a frame that contradicts one from long ago is a mismatch for every reader, unless a gap was healed', () => {
  for (const [level, against] of [
    ['root', 'm2'],
    ['healed', undefined],
  ] as const) {
    const commands = ['chain m2 1 100', 'head m2 100 finalized=90']
    const readBack = after(commands)
    assert.equal(readBack.contradictedBy(refNamed('3'), hashOf('d')), undefined)
    const contradicts = readBack.contradictedBy(refNamed('3'), hashOf('x')) ?? assert.fail()

    const [late = assert.fail()] = new History().command(`frame m3 3 2 delta=x level=${level}`)
    assert.ok(late.body.kind === 'framePart')
    readBack.apply({ position: 102, bytes: encodeRecord({ ...late, body: { ...late.body, contradicts } }) })
    assert.equal(readBack.mismatch()?.against, against)
  }
})
