import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { backUpClient, listPaths, restoreClient } from '#service/snapshot/client-files.ts'
import type { ClientBackup } from '#snapshot/repository/repository.ts'
import { memoryRepository } from './memory-objects.ts'

const LONG = 'x'.repeat(8 << 20) + 'the second piece'
const fail = (): Promise<never> => Promise.reject(new Error('killed'))

async function copied(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), 'drover-client-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const [from, to] = [join(dir, 'from'), join(dir, 'to')]
  for (const path of [
    'geth/chaindata/1.sst',
    'geth/nodekey.bak',
    'keystore/a',
    'jwt.txt',
    '.env',
    'history',
    'tls.pem',
  ]) {
    mkdirSync(dirname(join(from, path)), { recursive: true })
    writeFileSync(join(from, path), path.endsWith('.sst') ? LONG : 'secret')
  }
  const { repository, objects } = memoryRepository()
  const parts = { repository, step: async () => {} }
  const copy: ClientBackup = { id: '', name: '', takenAtMs: 0, files: await backUpClient(from, parts) }
  const restore = ({ step = parts.step, start = async () => {}, copies = [copy] }) =>
    restoreClient(to, { find: async () => copies, start }, { repository, step })
  return { from, to, copy, parts, objects, restore }
}

test('a node backup excludes private files and follows no symlink', async (t) => {
  const { from, copy, parts } = await copied(t)
  assert.deepEqual(
    copy.files.map(({ path }) => path),
    ['geth/chaindata/1.sst'],
  )
  symlinkSync(tmpdir(), join(from, 'geth', 'ancient'))
  await assert.rejects(backUpClient(from, parts), { message: /is a symbolic link/ })
})

test('a killed restore keeps its downloaded pieces, and starting the node is retried until it succeeds once', async (t) => {
  const { to, copy, parts, objects, restore } = await copied(t)
  await assert.rejects(restore({ step: fail }))
  await assert.rejects(backUpClient(to, parts), { message: /interrupted/ })
  await objects.remove(`chunks/${copy.files[0]?.blobs[0]?.hash}`)
  for (let i = 0; i < 2; i++) await assert.rejects(restore({ start: fail }), { message: /killed/ })
  await restore({})
  await restore({ start: fail })
  assert.ok(readFileSync(join(to, 'geth/chaindata/1.sst'), 'utf8') === LONG)
})

test('a resumed restore changes nothing if other files have appeared since it was killed', async (t) => {
  const { to, restore } = await copied(t)
  await assert.rejects(restore({ step: fail }))
  writeFileSync(join(to, 'geth/chaindata/2.sst'), '')
  const before = listPaths(to)
  await assert.rejects(restore({}), { message: /2\.sst was added after/ })
  assert.deepEqual(listPaths(to), before)
})

test('a restore rejects a backup that names a key file or an outside path, and falls back from a damaged one', async (t) => {
  const { to, copy, restore } = await copied(t)
  const naming = (path: string): ClientBackup => ({
    ...copy,
    files: [{ path, mode: 0o600, blobs: [{ hash: '0'.repeat(64), bytes: 1 }] }],
  })
  for (const path of ['keystore/a', '../a', 'a/../../b', '/a'])
    await assert.rejects(restore({ copies: [naming(path)] }), { message: /forbidden path/ })
  await restore({ copies: [naming('lost'), copy] })
  assert.deepEqual(listPaths(to), ['geth/chaindata/1.sst'])
})
