import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { inDialect } from '#ethereum/chain/dialect.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { SettingsTracker } from './settings-tracker.ts'

test('SettingsTracker samples new heads until one shows the form of transactions', async (t) => {
  let transactions: object[] = []
  let calls = 0
  const client = {
    connected: () => true,
    async request(method: string) {
      calls++
      if (method.startsWith('eth_getBlockBy')) return { result: { hash: '0x1', transactions } }
      return { error: { code: -32601, message: 'Method not found' } }
    },
  }
  const clock = createVirtualClock()
  const tracker = new SettingsTracker(client as unknown as ExecutionClient, { clock, log: silent })
  await tracker.probe()
  const stop = new AbortController()
  const following = tracker.followSettings(stop.signal).catch(() => assert.ok(stop.signal.aborted))
  t.after(() => (stop.abort(), following))

  const callsAt = async (number?: number): Promise<number> => {
    calls = 0
    if (number !== undefined) tracker.onHead({ number, hash: `0x${number}` as BlockHash })
    await clock.advance(30_000)
    return calls
  }
  assert.deepEqual([await callsAt(), await callsAt(1), await callsAt()], [0, 1, 0])
  assert.equal(inDialect(tracker.now().dialect, 'noTransactionTimestamp'), false)

  transactions = [{ type: '0x2' }]
  assert.deepEqual([await callsAt(2), await callsAt(3)], [2, 0])
  assert.equal(inDialect(tracker.now().dialect, 'noTransactionTimestamp'), true)
})
