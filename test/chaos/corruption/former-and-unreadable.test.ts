/** Files that an earlier release has written, and files that the disk cannot read. */
import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { acceptedName, openClusterFor } from '#cluster-file/accepted.ts'
import { openHardState } from '#gateway/group/hard-state.ts'
import { silent } from '#io/logger.ts'
import { createDisk } from '#io/node/disk/disk.ts'
import { readCheckedFile } from '#io/node/disk/small-file.ts'
import { faultCode } from '#lib/fault.ts'
import { createPrng } from '#lib/prng.ts'
import { openScope } from '#lib/scope.ts'
import { resolveId } from '#runtime/member-id.ts'
import { loadOrCreateNodeKey } from '#devp2p/rlpx/node-key.ts'
import { KINDS } from './kinds.ts'

async function create(t: TestContext, kind: string) {
  const dir = fs.mkdtempSync(join(tmpdir(), 'drover-files-'))
  t.after(() => fs.rmSync(dir, { recursive: true }))
  const [, fixture] = KINDS.find(([name]) => name === kind) ?? assert.fail()
  await fixture.create(dir)
  const read = async () => {
    await using scope = openScope('read')
    const values = []
    for (const one of await fixture.open(dir, scope)) values.push(await one())
    return values
  }
  const find = (pattern: string) => fs.globSync(join(dir, pattern))[0] ?? assert.fail()
  return { dir, read, find, deps: { disk: createDisk(dir), random: createPrng(2), log: silent } }
}

test('the caches and the node key of an earlier release are converted', async (t) => {
  const { dir, read, find } = await create(t, 'cache')
  const [values, names] = [await read(), fs.readdirSync(dir)]
  for (const [pattern, former, encoding] of [
    ['gossip-cache', join(dir, 'gossip.json'), 'utf8'],
    ['control-*', `${find('control-*')}.json`, 'utf8'],
    ['CLUSTER_*', join(dir, acceptedName('/cluster.yaml')), 'utf8'],
    ['node.key*', join(dir, 'node.key'), 'hex'],
  ] as const) {
    const text = readCheckedFile(find(pattern), silent) ?? assert.fail()
    fs.rmSync(find(pattern))
    fs.writeFileSync(former, text, { encoding, mode: 0o600 })
  }
  await assert.rejects(openClusterFor('run', { path: '/cluster.yaml', flags: {} }, { CACHE_DIRECTORY: dir }))
  loadOrCreateNodeKey(join(dir, 'node.key'))
  assert.deepEqual([await read(), fs.readdirSync(dir)], [values, names])
  assert.equal(fs.statSync(find('node.key*')).mode & 0o777, 0o600)
})

test('no flipped bit or truncation of a hard state loses its withdrawal', async (t) => {
  const { deps, find } = await create(t, 'gateway hard state')
  const [bytes, copy] = [fs.readFileSync(find('hard-state')), fs.readFileSync(find('withdrawal'))]
  for (const [at, byte] of bytes.entries())
    for (let bit = 0; bit <= 8; bit++) {
      const damaged = bit === 8 ? bytes.subarray(0, at) : bytes.with(at, byte ^ (1 << bit))
      const readAll = async (name: string) => (name === 'withdrawal' ? copy : damaged)
      const disk = { ...deps.disk, readAll, async replace() {} }
      const { restored } = await openHardState('store', { ...deps, disk })
      assert.deepEqual(restored, { term: 0, peers: [], withdrawn: 'g1/a.1' })
    }
})

/** Nothing is mapped at a process's lowest addresses, so Linux fails these reads with EIO. */
function makeUnreadable(path: string): void {
  fs.rmSync(path)
  fs.symlinkSync('/proc/self/mem', path)
}
const onLinux = { skip: process.platform !== 'linux' }

for (const [kind, pattern, outcome] of [
  ['last feed segment', 'segment-*16.log', 'feed/damaged'],
  ['synced end of a log', 'synced-end', 'no error'],
  ['control journal', 'segment-*', 'control/damaged'],
  ['control snapshot', 'snapshot-*', 'control/damaged'],
  ['control metadata', 'manifest', 'control/damaged'],
  ['gateway hard state', 'withdrawal', 'no error'],
  ['served head', 'served-head.0', 'no error'],
] as const)
  test(`an unreadable ${kind} causes ${outcome}`, onLinux, async (t) => {
    const { read, find } = await create(t, kind)
    makeUnreadable(find(pattern))
    assert.equal(await read().then(() => 'no error', faultCode), outcome)
  })

test('an unreadable id is replaced', onLinux, async (t) => {
  const { dir, find } = await create(t, 'identity')
  makeUnreadable(find('id'))
  assert.equal(
    await resolveId('replica', { id: undefined, dataPath: dir }),
    readCheckedFile(find('id'), silent),
  )
})

test('an unreadable hard state does not lose a withdrawal', onLinux, async (t) => {
  const { deps, find } = await create(t, 'gateway hard state')
  makeUnreadable(find('hard-state'))
  assert.equal((await openHardState('store', deps)).restored.withdrawn, 'g1/a.1')
})
