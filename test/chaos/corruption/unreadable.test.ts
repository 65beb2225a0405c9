/** Small files that are damaged, or that the disk cannot read. */
import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { openHardState } from '#gateway/group/hard-state.ts'
import { silent } from '#base/io/logger.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { readCheckedFile } from '#base/io/node/disk/small-file.ts'
import { faultCode } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import { resolveId } from '#service/runtime/datadir/member-id.ts'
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

test('no flipped bit or truncation of a hard state loses its withdrawal', async (t) => {
  const { deps, find } = await create(t, 'gateway hard state')
  const bytes = fs.readFileSync(find('hard-state'))
  const copy = fs.readFileSync(find('withdrawal'))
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
