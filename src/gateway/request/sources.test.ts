import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { originOfForward, toCallSource } from '#gateway/forward/origin.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'

test('an explained response says who answered each call of a batch', async () => {
  await using stage = await openHarness({
    replicas: [{ respond: (_, [block]) => (block === '0x1' ? undefined : { result: '0x0' }) }],
    masters: [() => ({ result: '0x0' })],
  })
  const count = (block: string, id: number) => rpc('eth_getBlockTransactionCountByNumber', [block], id)
  const batch = [count('0x1', 1), count('latest', 2), count('latest', 3), rpc('eth_chainId', [], 4)]

  const explained = await stage.post(batch, { headers: { 'x-drover-explain': '1' } })
  assert.equal(explained.headers['x-drover-sources'], 'replica=1-2; gateway=3; node:old_block=0')
  assert.equal((await stage.post(batch)).headers['x-drover-sources'], undefined)
})

test("toCallSource keeps the reason of a node's response that comes from a cache", () => {
  const origin = originOfForward('no_rules', { kind: 'result', json: '1', isShared: true })
  assert.deepEqual(toCallSource(origin), { source: 'cache', reason: 'no_rules' })
})
