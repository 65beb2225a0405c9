import assert from 'node:assert/strict'
import test from 'node:test'
import { type BootstrapDeps, canRejoin } from './bootstrap.ts'

test('only a gateway may discard its files under an address that the store does not list', async () => {
  const listed = ['a:1', 'b:1', 'c:1']
  const members = listed.map((address, i) => ({ id: i + 1, address, as: 'voter', isResponsive: i > 0 }))
  const deps = { ask: async () => ({ id: 2, leader: 2, term: 1, members }) } as unknown as BootstrapDeps
  assert.equal(await canRejoin({ address: 'a:1', listed, isStandalone: true }, deps), true)
  assert.equal(await canRejoin({ address: 'd:1', listed, isStandalone: true }, deps), false)
  assert.equal(await canRejoin({ address: 'd:1', listed, isStandalone: false }, deps), true)
})
