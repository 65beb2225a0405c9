import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Fault } from '#lib/fault.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { Finder } from './finder.ts'

test('MemberDiscovery reports a wrong secret only if a seed address rejects it, not a cached one', async () => {
  const kept = { read: () => ({ store: 'ours', addresses: ['old:1'] }), write() {} }
  const askWithRefusalAt = (refusing: string) => {
    const finder = new Finder(['a:1', 'b:1'], {} as never, { clock: createVirtualClock(), kept } as never)
    finder.lines.ask = (address) =>
      Promise.reject(new Fault(address === refusing ? 'handshake/secret' : 'net/lost', ''))
    return finder.ask('leader', { kind: 'members' }, 100)
  }
  await assert.rejects(askWithRefusalAt('old:1'), { code: 'net/lost' })
  await assert.rejects(askWithRefusalAt('b:1'), { code: 'handshake/secret' })
})
