import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Fault } from '#lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { headerJson } from '#rpc/encode/encode.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { ChangeSources } from './change-sources.ts'
import type { ChangeSource, ProvenChanges } from './changes/change-source.ts'

test('an overloaded client does not make a block unprovable, and does not hide a source that works', async (t) => {
  const chain = createChainBuilder()
  const [parent, { block, delta }] = [chain.next(), chain.next()]
  const client = { call: async () => headerJson(parent.block.header) } as unknown as ExecutionClient
  const fetchFrom = (...fetches: readonly ChangeSource['fetch'][]) => {
    const sources = fetches.map((fetch) => ({ fetch }) as ChangeSource)
    return new ChangeSources(client, sources).fetch(block, t.signal)
  }
  const busy = () => Promise.reject(new Fault('master/client-busy', 'rate limit'))
  const missing = async () => ({ unavailable: 'no such method' })
  await assert.rejects(fetchFrom(busy, missing), { code: 'master/client-busy' })
  assert.equal((await fetchFrom(missing)).changes, undefined)
  assert.equal((await fetchFrom(busy, async () => ({ delta }) as ProvenChanges)).changes?.delta, delta)
})
