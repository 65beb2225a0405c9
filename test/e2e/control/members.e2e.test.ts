import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { controlContract } from '#cluster/control/control.contract.ts'
import { freePort } from '#test/support/free-port.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { waitFor } from '#test/support/wait.ts'
import { postJson, type RigMember, startControlRig } from './rig.ts'

test('a control store of three real members', async (t) => {
  await using rig = await startControlRig('drover')
  const run = (...words: string[]) => DroverProcess.run('control', ...words, ...rig.flags)
  const [first] = rig.members as [RigMember]
  const listen = `127.0.0.1:${await freePort()}`
  const replacement = new DroverProcess(
    ...['control', 'serve', '--control-id=4', '--control-datadir', join(rig.dir, '4'), '--listen', listen],
  )
  t.after(() => replacement.kill('SIGKILL'))
  await controlContract(t, rig.client)

  await t.test(
    'each member accepts JSON over HTTP, and explains what is wrong with an invalid request',
    async () => {
      for (const { port } of rig.members) {
        const post = (path: string, body: unknown) =>
          waitFor('a leader', 60_000, () =>
            postJson(port, path, body).then((response) => (response[0] === 503 ? undefined : response)),
          )
        const put = { key: 'http', value: `${port}` }
        const [, { revision }] = await post('/set', put)
        assert.deepEqual((await post('/get', { key: 'http' }))[1]['item'], { ...put, revision })
        assert.deepEqual(await post('/write', { puts: [put], guards: [{ key: 'http', revision: 0 }] }), [
          409,
          { kind: 'conflict' },
        ])
        assert.match(JSON.stringify(await post('/write', { puts: [put], guard: [] })), /400.*unknown field/)
        for (const body of [null, 7, [], { key: 1 }]) assert.equal((await post('/delete', body))[0], 400)
      }
    },
  )
  await t.test('a member that has lost its data directory is rejected', async () => {
    await first.process.kill('SIGKILL')
    rmSync(first.dir, { recursive: true })
    const { code, output } = await DroverProcess.run(...(first.process as DroverProcess).args)
    assert.match(output, /control\/data-lost/)
    assert.equal(code, 1)
  })
  await t.test('a new member replaces the lost one', async () => {
    await replacement.start()
    const { output } = await run('add', `4=${listen}`, '--replace=1')
    assert.deepEqual(output.match(/^\d(?= .*(voter|leader))/gm), ['2', '3', '4'])
  })
  await t.test('without a quorum a restarted member serves stale reads', async () => {
    await Promise.all(rig.members.map(({ process }) => process.kill('SIGKILL')))
    assert.equal(await replacement.kill('SIGTERM'), 0)
    await replacement.start()
    assert.deepEqual(await run('get', 'row', '--read=any'), { code: 0, output: '79\n' })
  })
})
