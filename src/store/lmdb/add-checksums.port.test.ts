import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { silent } from '#base/io/logger.ts'
import { reading } from '#base/io/storage/key-value.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { addChecksums } from './add-checksums.ts'
import { dataFile } from './data-file.ts'
import { openLmdb } from './key-value.ts'
import { isPatched } from './load.ts'
import { repairReason } from './set-aside.ts'

const ROWS = 3_001
/** Runs with the package's own binary. The rows have every length that a value may have. */
const WRITE_WITHOUT_CHECKSUMS = `
  const root = require('lmdb').open({ path: process.argv[1], noSubdir: false, overlappingSync: false })
  const [, code] = ['meta', 'code'].map((name) => root.openDB({ name, encoding: 'binary', keyEncoding: 'binary' }))
  code.transactionSync(() => {
    for (let i = 0; i < ${ROWS}; i++) code.putSync(Buffer.from(String(i)), Buffer.alloc(i, i))
  })`

test('a store without checksums', { skip: !isPatched && 'this build of LMDB has none either' }, async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'drover-convert-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const original = join(directory, 'original')
  execFileSync(process.execPath, ['-e', WRITE_WITHOUT_CHECKSUMS, original], { cwd: import.meta.dirname })
  const copy = (): string => {
    const path = mkdtempSync(join(directory, 'copy-'))
    cpSync(original, path, { recursive: true })
    return path
  }
  const convert = (path: string, floorBytes = 0, signal = t.signal) =>
    addChecksums({ path, floorBytes }, silent, signal)

  await t.test('is left as it is until its conversion succeeds, and then has all its rows', async () => {
    const path = copy()
    assert.throws(() => openLmdb({ path, mode: 'writer', durable: false }), { code: 'store/schema' })
    await assert.rejects(convert(path, 2 ** 60), { code: 'store/disk-low' })
    await assert.rejects(convert(path, 0, AbortSignal.abort()), { name: 'AbortError' })
    assert.ok(readFileSync(dataFile(path)).equals(readFileSync(dataFile(original))))
    for (let run = 0; run < 2; run++) await convert(path)
    const kv = openLmdb({ path, mode: 'reader', durable: false })
    reading(kv, (tx) => {
      for (let i = 0; i < ROWS; i++)
        assert.deepEqual(tx.get('code', utf8(String(i))), new Uint8Array(i).fill(i))
    })
    await kv.close()
  })

  await t.test('counts as damaged if it is truncated, or was open during a power cut', async () => {
    const truncated = copy()
    const unclean = copy()
    truncateSync(dataFile(truncated), 1 << 20)
    writeFileSync(join(unclean, 'writing-since-boot'), 'another boot')
    for (const path of [truncated, unclean]) {
      await convert(path)
      assert.ok(repairReason(path, 'damaged'))
    }
  })
})
