import assert from 'node:assert/strict'
import test from 'node:test'
import type { HeadContext } from '#chain/block/head-context.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { DEFAULT_SETTINGS } from '#rpc/settings.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import type { Snapshot } from '#store/snapshot.ts'
import { createStatusReader, indexProgress, linkStatus } from './link-status.ts'

test('indexProgress reports progress and an estimate only while the log index is far behind', () => {
  const heads = { head: { number: 2_000 } } as Snapshot['heads']
  const at = (indexed: number) =>
    indexProgress({ heads, indexed, chainFrom: 1_001 }, { indexUs: () => 4_000 })
  assert.deepEqual(at(1_250), { what: 'index', permille: 250, secondsLeft: 3 })
  assert.equal(at(1_990), undefined)
})

test('createStatusReader rarely opens the store between blocks, but reports each change at once', () => {
  const clock = createVirtualClock()
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  let [sequence, opened] = [0, 0]
  const snapshot = () => {
    opened++
    const head = { number: sequence, hash: `0x${'0'.repeat(64)}` }
    return {
      sequence,
      heads: { head, verified: head },
      indexed: 0,
      chainFrom: 0,
      stateSyncMarker() {},
      repairMarker: () => ({}),
      trieStatus: () => ({ kind: 'none' }),
      release() {},
    } as unknown as Snapshot
  }
  const served = ({ heads }: Snapshot) => ({ head: heads.head }) as HeadContext
  const deps = {
    store: { snapshot },
    sharedStatus,
    served,
    clock,
    decided: [],
    settings: DEFAULT_SETTINGS,
    isShort: false,
  }
  const read = createStatusReader()
  sharedStatus.setReady()
  sharedStatus.setHeadAtMs(clock.wallMs() - 1_000)
  for (let i = 0; i < 20; i++, clock.pause(100)) read(deps)
  assert.equal(opened, 4)
  for (const change of [
    () => clock.pause(100),
    () => sharedStatus.setSequence(1),
    () => sequence++,
    () => sharedStatus.setApplied(7),
    () => sharedStatus.announce(9),
    () => sharedStatus.setTrieConditions(['trie/mismatch']),
    () => (deps.isShort = true),
    () => (deps.settings = { ...DEFAULT_SETTINGS, callGasMax: 1 }),
  ]) {
    read(deps)
    change()
    assert.deepEqual(read(deps), linkStatus(deps), String(change))
  }
})
