import assert from 'node:assert/strict'
import { chmodSync, chownSync, mkdtempDisposableSync, readdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { whyUnwritable } from '#base/io/node/disk/permissions.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { probeWrites } from '#cluster/snapshot/repository/probe.ts'
import { openDirectoryStorage } from './directory.ts'

const ROOT = 0
const OWNER = 61_001
const OTHER = 61_002
const GROUP = 61_000
const skip = process.geteuid?.() !== ROOT && 'changing users needs root'

process.umask(0o077)

async function asUser(uid: number, work: () => Promise<void>): Promise<void> {
  process.setgroups?.([GROUP])
  process.setegid?.(uid)
  process.seteuid?.(uid)
  await work().finally(() => process.seteuid?.(ROOT))
}

function sharedDirectory(mode: number) {
  const dir = mkdtempDisposableSync(join(tmpdir(), 'drover-shared-'))
  chownSync(dir.path, OWNER, GROUP)
  chmodSync(dir.path, mode)
  return dir
}

test('every user who may write to directory storage can read and replace what another has written', {
  skip,
}, async () => {
  for (const mode of [0o700, 0o755, 0o770, 0o2770, 0o777, 0o1777]) {
    const users = mode & 0o020 ? [ROOT, OWNER, OTHER] : [ROOT, OWNER]
    for (const first of users) {
      using dir = sharedDirectory(mode)
      const storage = openDirectoryStorage(dir.path)
      const put = () => storage.put('trials/last', Uint8Array.of(1))
      await asUser(first, put)
      for (const user of users) await asUser(user, () => storage.get('trials/last').then(put))
    }
  }
})

test('probeWrites and whyUnwritable find each folder that only another user may write to', {
  skip,
}, async () => {
  using dir = sharedDirectory(0o770)
  const probe = () => probeWrites(openDirectoryStorage(dir.path), createRandom())
  await asUser(OWNER, probe)
  const folders = readdirSync(dir.path, { recursive: true, encoding: 'utf8' }).sort()
  assert.deepEqual(folders, ['chunks', 'locks', 'manifests', 'trials'])
  const user = { uid: OTHER, gid: GROUP }
  for (const folder of folders) {
    assert.equal(whyUnwritable(dir.path, { user }), undefined)
    chmodSync(join(dir.path, folder), 0o755)
    await assert.rejects(asUser(OTHER, probe), new RegExp(`EACCES.*${folder}`))
    assert.match(whyUnwritable(dir.path, { user }) ?? '', new RegExp(folder))
    chmodSync(join(dir.path, folder), 0o770)
  }
})
