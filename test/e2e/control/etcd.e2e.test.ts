import assert from 'node:assert/strict'
import { test } from 'node:test'
import { addApiKey, listApiKeys, removeApiKey } from '#control/client/api-keys.ts'
import { addGeneration, CONFIG, parseGenerations, useGeneration } from '#control/client/cluster-config.ts'
import { controlContract } from '#control/control.contract.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { needs } from '#test/support/prerequisites.ts'
import { postJson, startControlRig } from './rig.ts'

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
  await t.test('a watch from a compacted revision is rejected', async () => {
    await postJson((await rig.leader()).port, '/v3/kv/compaction', {
      revision: (await control.list('none')).revision,
    })
    await assert.rejects(control.watch('', 1, t.signal)[Symbol.asyncIterator]().next(), {
      code: 'control/too-old',
    })
  })
  await t.test('the cluster tables work on etcd', async () => {
    await addGeneration(control, { feed: 'old:1' })
    await useGeneration(control, await addGeneration(control, { feed: 'new:1', agree: 2 }))
    await assert.rejects(useGeneration(control, 3), { code: 'control/invalid' })
    assert.equal(parseGenerations((await control.list(CONFIG)).items).current, 2)
    const { output } = await DroverProcess.run(
      'config',
      'show',
      'master',
      ...rig.flags,
      '--control-timeout=60s',
    )
    assert.match(output, /--feed +new:1 +control store/)
    assert.match(output, /--master-quorum +2 +control store/)
    const key = { digest: `0x${'00'.repeat(32)}`, rate: 5 }
    for (const name of ['a', 'b']) await addApiKey(control, name, key)
    await assert.rejects(addApiKey(control, 'a', key), { code: 'control/conflict' })
    await removeApiKey(control, 'a')
    assert.deepEqual(await listApiKeys(control, assert.fail), new Map([['b', key]]))
  })
})
