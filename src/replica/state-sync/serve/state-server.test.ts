import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { createStateRequester } from '#cluster/link/codec/state-sync.ts'
import { openStore } from '#store/open-store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { worldBuilder } from '#store/testing/trie-world.ts'
import { createStateServer } from './state-server.ts'

test('a replica withholds the trie at its head if the feed is as high, and it has not rejoined', async () => {
  const { identity, genesis } = worldBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored, trie: true })
  store.initialise(identity, genesis)
  const block = refOf(genesis.header)
  const read = (feedHead: number) => {
    const rejoinProgress = () => ({ feedHead, common: -1 })
    const request = createStateRequester(createStateServer(store, memoryKeyValue(), { rejoinProgress }))
    return request('trieNodes', { block, wanted: [], feedHead: undefined })
  }
  assert.equal((await read(block.number - 1)).head, block.number)
  await assert.rejects(read(block.number), { code: 'state-sync/not-ready' })
})

test('a replica that has left the feed withholds the trie that a master would take for the feed state', async () => {
  const { identity, genesis } = worldBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored, trie: true })
  store.initialise(identity, genesis)
  const block = refOf(genesis.header)
  const read = (feedHead: number | undefined, isOff: boolean) => {
    const server = createStateServer(store, memoryKeyValue(), { isOffFeed: () => isOff })
    return createStateRequester(server)('trieNodes', { block, wanted: [], feedHead })
  }
  assert.equal((await read(block.number, false)).head, block.number)
  assert.equal((await read(undefined, true)).head, block.number)
  await assert.rejects(read(block.number, true), { code: 'state-sync/not-ready' })
})
