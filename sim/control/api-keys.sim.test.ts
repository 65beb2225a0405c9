import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import {
  addApiKey,
  changeApiKey,
  watchApiKeys,
  listApiKeys,
  removeApiKey,
} from '#cluster/control/client/api-keys.ts'
import { openEtcdControl } from '#cluster/control/etcd/client.ts'
import type { EtcdGateway } from '#cluster/control/etcd-gateway.ts'
import { EtcdModel } from './etcd-model.ts'
import { createSimFixture } from './testing/fixture.ts'

const KEY = { digest: `0x${'00'.repeat(32)}` }

function onEtcd(t: TestContext) {
  const { world, incarnation } = createSimFixture(t)
  const open = (gateway: EtcdGateway = new EtcdModel(world)) =>
    openEtcdControl(
      { timeoutMs: 3_000, attemptMs: 200, addresses: ['a'], namespace: 'd' },
      { ...incarnation, gateway },
    )
  return { world, incarnation, open }
}

test('watchApiKeys reloads the keys after etcd is restored from a backup', async (t) => {
  const { world, incarnation, open } = onEtcd(t)
  const first = new EtcdModel(world)
  const restored = new EtcdModel(world)
  const before = open(first)
  const after = open(restored)
  for (const name of 'abcde') await addApiKey(before, name, KEY)
  for (const name of 'ab') await addApiKey(after, name, KEY)
  let etcd = first
  let names = ''
  const control = open({ post: (...call) => etcd.post(...call), close() {} })
  const stop = new AbortController()
  const following = watchApiKeys(
    (keys) => (names = [...keys.keys()].join('')),
    { ...incarnation, control },
    stop.signal,
  )
  await incarnation.clock.sleep(500)
  assert.equal(names, 'abcde')
  etcd = restored
  first.faultChance = 1
  await removeApiKey(after, 'a')
  await incarnation.clock.sleep(4_000)
  assert.equal(names, 'b')
  stop.abort()
  await Promise.allSettled([following])
})

test('addApiKey and changeApiKey reject a key that would make the table too large to read', async (t) => {
  const control = onEtcd(t).open()
  const long = { ...KEY, allow: Array.from({ length: 200 }, () => 'x'.repeat(300)) }
  for (let i = 0; i < 34; i++) await control.write([{ key: `keys/${i}`, value: JSON.stringify(long) }])
  await assert.rejects(addApiKey(control, 'more', long), { code: 'control/too-many' })
  await addApiKey(control, 'more', KEY)
  await assert.rejects(changeApiKey(control, 'more', long), { code: 'control/too-many' })
  await changeApiKey(control, '0', { allow: undefined })
  await changeApiKey(control, 'more', long)
  assert.equal((await listApiKeys(control, assert.fail)).size, 35)
})
