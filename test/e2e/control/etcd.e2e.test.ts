import assert from 'node:assert/strict'
import { cpSync, renameSync, rmSync } from 'node:fs'
import { test } from 'node:test'
import { addApiKey, listApiKeys, removeApiKey } from '#cluster/control/client/api-keys.ts'
import { controlContract } from '#cluster/control/control.contract.ts'
import { openControl } from '#service/control/open.ts'
import { checkEtcd } from '#cluster/control/etcd/check.ts'
import { createEtcdGateway } from '#cluster/control/etcd/node/gateway.ts'
import { silent } from '#base/io/logger.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createResolver } from '#base/io/node/net/resolver.ts'
import { PeerTable } from '#cluster/net/peers.ts'
import { needs } from '#test/support/prerequisites.ts'
import { startSilentProxy } from '#test/support/silent-proxy.ts'
import { waitFor } from '#test/support/wait.ts'
import { postJson, startControlRig } from './rig.ts'
import { EtcdApi } from '#cluster/control/etcd/api.ts'
import { trackCompaction } from '#cluster/control/etcd/compaction.ts'

const WAIT_MS = 60_000

test('the Control interface works on a real etcd', needs('etcd'), async (t) => {
  await using rig = await startControlRig('etcd', {
    count: 1,
    flags: ['--election-timeout=1000', '--heartbeat-interval=100'],
  })
  const control = rig.client()
  t.after(() => control.close())
  await controlContract(t, rig.client)

  await t.test('a short lease is extended to 2 s, and the holder receives the actual duration', async () => {
    assert.equal((await control.grant(500)).ttlMs, 2_000)
  })
  await t.test('a member is dialled again while DNS hangs', async () => {
    let lookups = 0
    const found = [{ address: '127.0.0.1', family: 4 }]
    const resolver = createResolver(async () => (++lookups > 1 ? new Promise(() => {}) : found))
    const addresses = [`etcd.invalid:${(await rig.leader()).port}`]
    for (let i = 0; i < 3; i++) {
      const gateway = createEtcdGateway(undefined, resolver)
      const [check] = await checkEtcd({ addresses, namespace: 'drover' }, { clock: createClock(), gateway })
      gateway.close()
      assert.ok(check !== undefined && !('error' in check), JSON.stringify(check))
    }
    assert.equal(lookups, 2)
  })
  await t.test('a member that goes silent is left, reported, and used again on new connections', async () => {
    const { port } = await rig.leader()
    using first = await startSilentProxy(port)
    using second = await startSilentProxy(port)
    const clock = createClock()
    const addresses = [first.address, second.address]
    const peers = new PeerTable(clock)
    const client = openControl(
      { control: `etcd://${addresses.join()}`, controlTimeoutMs: WAIT_MS },
      silent,
      peers,
    )
    using _closing = { [Symbol.dispose]: () => client.close() }
    const states = (expected: string) =>
      waitFor(expected, WAIT_MS, () => {
        const found = addresses.map((address) => peers.list().find((peer) => peer.address === address)?.state)
        return found.join() === expected || undefined
      })
    const stop = new AbortController()
    const changes = client.watch('failover', (await client.list('failover')).revision, stop.signal)
    const watch = changes[Symbol.asyncIterator]()
    const roundTrip = async (value: string): Promise<void> => {
      const [change] = await Promise.all([watch.next(), client.write([{ key: 'failover', value }])])
      assert.equal(change.value[0].value, value)
    }
    await roundTrip('both')
    // These leave idle connections, which must not be tried one by one after the member's return.
    await Promise.all(Array.from({ length: 100 }, () => client.get('failover')))
    first.silence()
    await roundTrip('second')
    const gateway = createEtcdGateway()
    const checks = await checkEtcd({ addresses, namespace: 'drover' }, { clock, gateway })
    gateway.close()
    assert.deepEqual(
      checks.map((check) => 'error' in check),
      [true, false],
    )
    await states('unreachable,connected')
    first.resume()
    await states('connected,connected')
    second.silence()
    await roundTrip('first')
    stop.abort()
    await watch.return?.()
  })
  await t.test('trackCompaction and checkEtcd notice when old revisions are gone', async (t) => {
    const { port } = await rig.leader()
    const clock = createClock()
    const target = { addresses: [`127.0.0.1:${port}`], namespace: 'test' }
    const deps = { clock, gateway: createEtcdGateway(undefined) }
    const api = new EtcdApi(target, deps)
    const check = async (revisionsMax?: number) =>
      (await checkEtcd(target, deps, revisionsMax)).map((one) => ('error' in one ? one : one.isCompacted))[0]
    t.after(() => api.close())
    const { revision } = await control.list('none')
    const warned = Promise.withResolvers<string>()
    const before = trackCompaction('key', { api, clock, log: { ...silent, warn: warned.resolve } }, 4)
    assert.equal(before(revision), false)
    assert.match(await warned.promise, /auto-compaction/)
    assert.equal(before(revision), false)
    assert.deepEqual([await check(), await check(revision & ~1)], [undefined, false])
    await postJson(port, '/v3/kv/compaction', { revision: revision - 1 })
    assert.equal(await check(revision & ~1), true)
    const after = trackCompaction('key', { api, clock }, 4)
    for (let i = 0; i < 500 && !after(revision); i++) await clock.sleep(20)
    assert.deepEqual([after(revision), after(revision + 2), api.failovers], [true, false, 0])
  })
  await t.test('a watch from a compacted revision is rejected', async () => {
    await postJson((await rig.leader()).port, '/v3/kv/compaction', {
      revision: (await control.list('none')).revision,
    })
    await assert.rejects(control.watch('', 1, t.signal)[Symbol.asyncIterator]().next(), {
      code: 'control/too-old',
    })
  })
  await t.test('API keys work on etcd', async () => {
    const key = { digest: `0x${'00'.repeat(32)}`, rate: 5 }
    for (const name of ['a', 'b']) await addApiKey(control, name, key)
    await assert.rejects(addApiKey(control, 'a', key), { code: 'control/conflict' })
    await removeApiKey(control, 'a')
    assert.deepEqual(await listApiKeys(control, assert.fail), new Map([['b', key]]))
  })
  await t.test('a watch fails on an etcd that was restored, and has passed its revision again', async (t) => {
    const { process: etcd, dir, port } = await rig.leader()
    const whileStopped = async (work: () => void): Promise<void> => {
      await etcd.kill('SIGKILL')
      work()
      await etcd.start()
      await rig.leader()
    }
    await whileStopped(() => cpSync(dir, `${dir}.backup`, { recursive: true }))

    using proxy = await startSilentProxy(port)
    const watcher = openControl({ control: `etcd://${proxy.address}` }, silent)
    t.after(() => watcher.close())
    const changes = watcher.watch('r/', (await watcher.list('r/')).revision, t.signal)[Symbol.asyncIterator]()
    await control.write([{ key: 'r/lost', value: '' }])
    await changes.next()

    proxy.silence()
    await whileStopped(() => {
      rmSync(dir, { recursive: true })
      renameSync(`${dir}.backup`, dir)
    })
    for (let i = 0; i < 5; i++) await control.write([{ key: 'unrelated', value: String(i) }])
    proxy.resume()
    await assert.rejects(changes.next(), { code: 'control/store-mismatch', message: /other keys/ })
  })
})
