import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DroverProcess } from '#test/support/drover-process.ts'
import { waitFor } from '#test/support/wait.ts'
import { type RigMember, startControlRig } from './rig.ts'

test('drover control commands work with the address of one member', async (t) => {
  await using rig = await startControlRig('drover')
  const [seed] = rig.members as [RigMember]
  const flags = ['--control', seed.address, '--control-cache-dir', rig.dir]
  const run = (...words: string[]) => DroverProcess.run('control', ...words, ...flags)
  const runOk = async (...words: string[]): Promise<string> => {
    const { code, output } = await run(...words)
    assert.equal(code, 0, output)
    return output
  }

  await t.test('set and delete respect --if-revision, and watch prints each change', async (t) => {
    const revisionIn = (output: string): number => Number(/^revision (\d+)\n$/.exec(output)?.[1])
    const written = revisionIn(await runOk('set', 'colour', 'blue', '--if-revision=0'))
    const watch = new DroverProcess('control', 'watch', 'col', ...flags)
    t.after(() => watch.kill('SIGKILL'))
    void Promise.allSettled([watch.start()]) // it never logs a ready message
    const printed = (count: number) =>
      waitFor(`${count} lines`, 60_000, () => {
        const lines = watch.log.split('\n').slice(0, -1)
        return lines.length < count ? undefined : lines.map((line): unknown => JSON.parse(line))
      })
    const rejected = await run('set', 'colour', 'red', '--if-revision=0')
    assert.match(rejected.output, /already exists/)
    assert.equal(rejected.code, 1)
    await printed(1)
    const deleted = revisionIn(await runOk('delete', 'colour', `--if-revision=${written}`))
    assert.deepEqual(await printed(2), [
      { key: 'colour', value: 'blue', revision: written },
      { key: 'colour', value: null, revision: deleted },
    ])
    assert.equal(await watch.kill('SIGTERM'), 0)
  })
  await t.test('transfer and remove say what they have done', async () => {
    assert.equal(await runOk('move-leader', '2'), 'member 2 is now the leader\n')
    assert.deepEqual((await runOk('remove', '1')).match(/^\s*\d(?= .*(voter|leader))/gm)?.map(Number), [2, 3])
  })
  await t.test(
    'members finds the store through the cached member list when the given member is dead',
    async () => {
      await seed.process.kill('SIGKILL')
      const { members } = JSON.parse(await runOk('members', '--json')) as { members: { address: string }[] }
      assert.deepEqual(
        members.map(({ address }) => address),
        rig.members.slice(1).map(({ address }) => address),
      )
    },
  )
})
