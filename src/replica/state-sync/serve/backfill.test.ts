import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#chain/block/block-ref.ts'
import { Fault } from '#lib/fault.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import type { StateRequester } from '#link/codec/state-sync.ts'
import { createBackfillClient } from './backfill.ts'

const HASH = `0x${'ab'.repeat(32)}` as BlockHash

test('the backfill client keeps only its connection to the replica that has the block', async () => {
  const connections = new Map<string, AbortSignal>()
  const call = async (address: string, signal: AbortSignal): Promise<StateRequester> => {
    connections.set(address, signal)
    return (async () => {
      if (address === 'fails') throw new Fault('net/timeout', 'no answer came')
      return { frame: new Uint8Array(address === 'has' ? 1 : 0), isPending: false }
    }) as StateRequester
  }
  const deps = { call, clock: createVirtualClock() }
  const take = createBackfillClient(() => ['lacks', 'fails', 'has'], deps, new AbortController().signal)

  assert.equal((await take(HASH))?.frame.length, 1)

  const open = [...connections].filter(([, signal]) => !signal.aborted).map(([address]) => address)
  assert.deepEqual(open, ['has'])
})
