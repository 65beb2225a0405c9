import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Fault } from '#base/lib/fault.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { MemberDiscovery } from './discovery.ts'

test('MemberDiscovery reports a wrong secret only if a seed address rejects it, not a cached one', async () => {
  const cache = { read: () => ({ store: 'ours', addresses: ['old:1'] }), write() {} }
  const requestRejectedAt = (rejecting: string) => {
    const discovery = new MemberDiscovery(
      ['a:1', 'b:1'],
      {} as never,
      { clock: createVirtualClock(), cache } as never,
    )
    discovery.pool.request = (address) =>
      Promise.reject(new Fault(address === rejecting ? 'handshake/secret' : 'net/lost', ''))
    return discovery.request('leader', { kind: 'members' }, 100)
  }
  await assert.rejects(requestRejectedAt('old:1'), { code: 'net/lost' })
  await assert.rejects(requestRejectedAt('b:1'), { code: 'handshake/secret' })
})
