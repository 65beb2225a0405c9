import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import type { Fields } from '#base/io/logger.ts'
import {
  addApiKey,
  type ApiKeys,
  changeApiKey,
  watchApiKeys,
  listApiKeys,
  removeApiKey,
} from '#cluster/control/client/api-keys.ts'
import type { Revocation } from '#cluster/control/client/served-keys.ts'
import type { Control } from '#cluster/control/control.ts'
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

/** Watches the keys on an etcd that has `a` and `c`, after `b` was revoked. `replace` puts another in its place. */
async function watchAfterRevocation(t: TestContext) {
  const { world, incarnation, open } = onEtcd(t)
  const first = new EtcdModel(world)
  const other = new EtcdModel(world)
  const before = open(first)
  for (const name of 'abc') await addApiKey(before, name, KEY)
  await removeApiKey(before, 'b')

  let etcd = first
  let names = ''
  const errors: unknown[] = []
  const log = {
    ...incarnation.log,
    error: (_: string, fields?: Fields) => void errors.push(fields?.['keys']),
  }
  const control = open({ post: (...call) => etcd.post(...call), close() {} })
  const onKeys = (keys: ApiKeys) => (names = [...keys.keys()].sort().join(''))
  watchApiKeys(onKeys, { ...incarnation, log, control }, t.signal).catch(() => {}) // ends with the test
  await incarnation.clock.sleep(500)
  assert.equal(names, 'ac')

  return {
    errors,
    store: open(other),
    replace() {
      etcd = other
      first.faultChance = 1
    },
    served: () => incarnation.clock.sleep(5_000).then(() => names),
  }
}

test('watchApiKeys revives no revoked key, and misses no revocation, on a restored etcd that has caught up', async (t) => {
  const { store, replace, served, errors } = await watchAfterRevocation(t)
  for (const name of 'abc') await addApiKey(store, name, KEY)
  await removeApiKey(store, 'a')
  for (let i = 0; i < 10; i++) await store.write([{ key: 'other', value: String(i) }])

  replace()
  assert.equal(await served(), 'c')
  assert.deepEqual(errors, [['keys/b']])

  await changeApiKey(store, 'b', { rate: 1 })
  assert.equal(await served(), 'bc')
})

test('watchApiKeys does not take an empty, recreated etcd for a store without keys', async (t) => {
  const { store, replace, served } = await watchAfterRevocation(t)
  replace()
  assert.equal(await served(), 'ac')

  await addApiKey(store, 'a', KEY)
  assert.equal(await served(), 'ac')
  await removeApiKey(store, 'a')
  assert.equal(await served(), 'c')
})

test('watchApiKeys revives no revoked key when it restarts on a restored etcd', async (t) => {
  const { incarnation, open } = onEtcd(t)
  const original = open()
  const restored = open()
  for (const control of [original, restored]) {
    await addApiKey(control, 'kept', KEY)
    await addApiKey(control, 'leaked', { digest: `0x${'11'.repeat(32)}` })
  }

  let saved: readonly Revocation[] | undefined
  let names = ''
  const revocations = { read: () => saved, write: (all: readonly Revocation[]) => void (saved = all) }
  const onKeys = (keys: ApiKeys) => (names = [...keys.keys()].join())
  const start = (control: Control): Promise<void> => {
    watchApiKeys(onKeys, { ...incarnation, control, revocations }, t.signal).catch(() => {}) // ends with the test
    return incarnation.clock.sleep(500)
  }

  await start(original)
  assert.equal(names, 'kept,leaked')
  await removeApiKey(original, 'leaked')
  await incarnation.clock.sleep(500)

  names = ''
  await start(restored)
  assert.equal(names, 'kept')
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
