import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { ClientSettings } from '#ethereum/chain/client-settings.ts'
import { silent } from '#base/io/logger.ts'
import { resolveSettings } from '#ethereum/rpc/server/settings.ts'
import { SHARED_SETTINGS_BYTES, SharedSettings } from '#store/progress/shared-settings.ts'
import { AnnouncedSettings } from './announced-settings.ts'
import { MISSED_HEARTBEATS_MAX } from './fork-schedule.ts'

const block = (number: number, branch = '') => ({ number, hash: `0x${number}${branch}` as BlockHash })

function replica() {
  const shared = new SharedSettings(new SharedArrayBuffer(SHARED_SETTINGS_BYTES), 0)
  const announced = new AnnouncedSettings(shared, silent)
  const heartbeat = (
    producer: string,
    number: number,
    more: { settings?: ClientSettings; suggestedTip?: number },
  ) => {
    const head = block(number)
    const client = { id: producer, version: '' }
    announced.onRecord({ producer, body: { kind: 'heartbeat', phase: 'serving', head, client, ...more } })
  }
  return { shared, heartbeat, settings: (options = {}) => resolveSettings(options, shared.learned()) }
}

test('the strictest settings of all nodes apply, until the master of the stricter one has long been silent', () => {
  const { heartbeat, settings } = replica()
  const generous = { gasCap: 0, logQueryLimit: 5_000, minPriorityFee: 7 }
  heartbeat('m1', 1, { settings: generous })
  heartbeat('m2', 1, { settings: { gasCap: 100_000, logQueryLimit: 0, minPriorityFee: 3 } })
  const shown = (options = {}) => {
    const { callGasMax, isGasCapLowered, logQueryLimit, minPriorityFee } = settings(options)
    return [callGasMax, isGasCapLowered, logQueryLimit, minPriorityFee]
  }
  assert.deepEqual(shown(), [100_000, true, 5_000, 7])
  for (let i = 0; i <= MISSED_HEARTBEATS_MAX; i++) heartbeat('m1', 1, { settings: generous })
  assert.deepEqual(shown(), [0, false, 5_000, 7])
  assert.deepEqual(shown({ callGasMax: 9, logQueryLimit: 0 }), [9, true, 0, 7])
})

test('a trait of a dialect applies if some node has shown it, and none was seen to lack it', () => {
  const { heartbeat, settings } = replica()
  heartbeat('m1', 1, { settings: { dialect: 0b011 } })
  heartbeat('of an older release', 1, { settings: { gasCap: 1 } })
  heartbeat('beside an empty block', 1, { settings: { dialect: 0, absentTraits: 0 } })
  assert.equal(settings().dialect, 0b011)
  heartbeat('m2', 1, { settings: { dialect: 0b010, absentTraits: 0b001 } })
  assert.equal(settings().dialect, 0b010)
})

test("each head keeps the highest fee that was suggested for it, and another block gets its neighbour's", () => {
  const { shared, heartbeat } = replica()
  heartbeat('m1', 100, { suggestedTip: 5 })
  heartbeat('m2', 100, { suggestedTip: 8 })
  heartbeat('m1', 102, { suggestedTip: 0 })
  heartbeat('syncing', 102 - 64, { suggestedTip: 1 })
  assert.deepEqual(
    [99, 100, 101, 102, 103].map((number) => shared.suggestedTip(block(number))),
    [8, 8, 8, 0, 0],
  )
  for (const master of ['m1', 'm2', 'syncing']) heartbeat(master, 103, {})
  assert.equal(shared.suggestedTip(block(103)), undefined)
})

test('a block and the one that replaces it keep their own fees, until their place in the ring is reused', () => {
  const { shared } = replica()
  const tipsAt = (number: number) => ['a', 'b'].map((branch) => shared.suggestedTip(block(number, branch)))
  shared.setSuggestedTip(block(100, 'a'), 5)
  shared.setSuggestedTip(block(100, 'b'), 7)
  shared.setSuggestedTip(block(100, 'a'), 6)
  assert.deepEqual(tipsAt(100), [6, 7])
  shared.setSuggestedTip(block(164, 'a'), 9)
  assert.deepEqual(tipsAt(164), [9, 9])
})
