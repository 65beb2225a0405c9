import assert from 'node:assert/strict'
import test from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { Store } from '#cluster/control/server/store/store.ts'
import type { Member } from './member.ts'
import { Reads } from './reads.ts'

test('Reads ignores a late reply to an abandoned ReadIndex request', () => {
  const questions: number[] = []
  const reads = new Reads({
    raft: { leader: 2, isInstalling: false, log: { applied: 1 } },
    store: new Store({ revision: 1, addresses: [] }),
    clock: createVirtualClock(),
    random: createPrng(1),
    step: ({ id }: { readonly id: number }) => questions.push(id),
    wake() {},
  } as unknown as Member)
  let served = 0
  const serve = (): void => void served++
  const request = (): void => {
    reads.whenReadable({}, serve, () => {})
    reads.advance()
  }
  request()
  reads.abandon()
  request()
  const servedAfterEach = questions.map((id) => {
    reads.confirmed({ id, index: 1 })
    reads.advance()
    return served
  })
  assert.deepEqual(servedAfterEach, [0, 1])
})
