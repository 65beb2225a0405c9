import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { Fault } from '#base/lib/fault.ts'
import { END_KEY } from '#store/base-state/entries.ts'
import type { StateSyncMarker } from '#store/base-state/sync-marker.ts'
import type { BaseMarker } from '#store/chunks/base-marker.ts'
import { openStore } from '#store/open-store.ts'
import type { StoreView } from '#store/store-view.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { joinAtHead, PEER_WAIT_MS } from './on-demand.ts'

/** Starts an on-demand replica on a store at the end of its feed, whose views have these changes. It has no peer. */
function startOn(change: Partial<StoreView>, stuckForMs?: number): Promise<void> {
  const { identity, genesis } = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(identity, { header: genesis.header, hashesBelow: new Uint8Array(0) })
  const deps = {
    store: { ...store, view: () => ({ ...store.view(), ...change }) },
    feed: { bounds: async () => ({ first: 0, next: 0 }), identity: async () => identity.feed },
    clock: { nowMs: () => stuckForMs },
    fetchJoinPoint: () => Promise.reject(new Fault('state-sync/no-source', 'none is known', { tried: 0 })),
  } as unknown as Parameters<typeof joinAtHead>[1]
  return joinAtHead(
    { stuckSinceMs: stuckForMs === undefined ? undefined : 0 },
    deps,
    new AbortController().signal,
  )
}

const syncedTo = (next: Uint8Array) => ({ stateSyncMarker: () => ({ next }) as StateSyncMarker })

test('an on-demand replica refuses the directory of a complete replica, whose state it would drop', async () => {
  for (const change of [
    { hasPartialState: false },
    { baseMarker: () => ({}) as BaseMarker },
    syncedTo(END_KEY),
  ])
    await assert.rejects(startOn(change), { code: 'options/invalid', message: /holds the full state/ })
  for (const change of [{}, syncedTo(new Uint8Array(32))]) await startOn(change)
})

test('a store that cannot continue waits for a complete replica before it is rebuilt', async () => {
  await assert.rejects(startOn({}, PEER_WAIT_MS - 1), { code: 'state-sync/no-source' })
  await assert.rejects(startOn({}, PEER_WAIT_MS), { code: 'store/damaged' })
})
