/** Faults below the page cache, on ext4 on a loop device. */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { utf8 } from '#base/lib/bytes.ts'
import { openScope } from '#base/lib/scope.ts'
import { lockFile, PAGE_BYTES, withFile } from '#store/lmdb/data-file.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { markIfUnreadable, repairReason } from '#store/lmdb/set-aside.ts'
import { KINDS } from '#test/chaos/corruption/kinds.ts'
import { missingForDisk } from '#test/chaos/power/disk.ts'

const onLoop = { skip: missingForDisk() ?? false }
const run = (command: string, ...args: string[]): string =>
  execFileSync(command, args, { encoding: 'utf8' }).trim()

function mountDisk(t: TestContext) {
  const root = fs.mkdtempSync(join(tmpdir(), 'drover-sectors-'))
  const image = join(root, 'image')
  const path = join(root, 'disk')
  const stack = new DisposableStack()
  t.after(() => stack.dispose())
  stack.defer(() => fs.rmSync(root, { recursive: true }))
  fs.mkdirSync(path)
  // The file system's own blocks and its tiny files then precede all other data.
  run('mkfs.ext4', '-qF', '-b', '4096', '-O', '^has_journal,inline_data', image, '16M')
  const device = run('losetup', '--find', '--show', image)
  stack.defer(() => void run('losetup', '--detach', device))
  run('mount', device, path)
  stack.defer(() => void run('umount', '--lazy', path))
  return { image, path, device }
}

test('a store with an unreadable sector is marked after one crash', onLoop, async (t) => {
  const { image, path, device } = mountDisk(t)
  fs.symlinkSync(`${image}.lock`, lockFile(path)) // keeps it off the sectors that will fail
  const kv = openLmdb({ path, mode: 'writer', durable: true })
  kv.write((tx) => tx.put('logs', Uint8Array.of(0), utf8('<logs>')))
  await kv.close()
  run('umount', path)
  run('mount', device, path)
  const at = fs.readFileSync(image).indexOf('<logs>')
  fs.truncateSync(image, at - (at % PAGE_BYTES))
  run('losetup', '--set-capacity', device)
  markIfUnreadable(path)
  assert.equal(repairReason(path, 'damaged'), undefined)
  const script = `import { openLmdb } from '${import.meta.resolve('#store/lmdb/key-value.ts')}'
    openLmdb({ path: '${path}', mode: 'reader', durable: true }).read().get('logs', Uint8Array.of(0))`
  assert.equal(spawnSync(process.execPath, ['--input-type=module', '-e', script]).signal, 'SIGBUS')
  markIfUnreadable(path)
  assert.match(repairReason(path, 'damaged') ?? '', /cannot read byte \d+ of data\.mdb/)
})

// The feed has the same log as the journal.
test('the scrub of a control store finds damage under cached pages', onLoop, async (t) => {
  const { image, path } = mountDisk(t)
  const [, fixture] = KINDS.find(([name]) => name === 'control journal') ?? assert.fail()
  await fixture.create(path)
  await using scope = openScope('test')
  const scrub = (await fixture.open(path, scope)).at(-1) ?? assert.fail()
  const names = fs.globSync('{segment-*,snapshot-*,manifest}', { cwd: path })
  assert.ok(names.length > 3)
  for (const name of names) {
    const cached = fs.readFileSync(join(path, name))
    const lastPage = cached.subarray(-(cached.length % PAGE_BYTES))
    const at = fs.readFileSync(image).indexOf(lastPage) + lastPage.length - 2
    const write = (mask: number) =>
      withFile(image, 'r+', (file) =>
        fs.writeSync(file, Uint8Array.of((cached.at(-2) ?? 0) ^ mask), 0, 1, at),
      )
    write(1)
    assert.deepEqual(fs.readFileSync(join(path, name)), cached)
    await assert.rejects(async () => scrub(), { code: 'control/damaged' }, name)
    write(0)
    await scrub()
  }
})
