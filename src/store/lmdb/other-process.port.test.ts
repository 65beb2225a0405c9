/** Tests that a process which opens a store, as a snapshot does, cannot undo a commit of its writer. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, mkdtempSync, openSync, readSync, rmSync, writeSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { openLmdb } from './key-value.ts'

const KEY = Uint8Array.of(1)
/** In the lock file, after the magic number and the format. */
const TRANSACTION_ID = { position: 8, length: 8 }
const OWN_BUILD = { skip: `${process.platform}-${process.arch}` !== 'linux-x64' && 'needs Linux x64' }

function setUp(t: TestContext, durable: boolean) {
  const path = mkdtempSync(join(tmpdir(), 'drover-lmdb-'))
  const open = () => openLmdb({ path, mode: 'writer', durable })
  const kv = open()
  const lockFile = openSync(join(path, 'lock.mdb'), 'r+')
  t.after(() => {
    closeSync(lockFile)
    rmSync(path, { recursive: true })
  })
  const readId = (): Buffer => {
    const id = Buffer.alloc(TRANSACTION_ID.length)
    readSync(lockFile, id, TRANSACTION_ID)
    return id
  }
  const writeId = (id: Buffer) => writeSync(lockFile, id, 0, id.length, TRANSACTION_ID.position)
  put(kv, 1)
  const older = readId()
  put(kv, 2)
  return { path, open, kv, older, readId, writeId }
}

function put(kv: KeyValue, value: number): void {
  kv.write((tx) => tx.put('meta', KEY, Uint8Array.of(value)))
}

for (const durable of [false, true]) {
  const store = durable ? 'a durable store' : 'a store'

  test(`a second process that opens ${store} leaves its transaction ID alone`, OWN_BUILD, async (t) => {
    const { path, kv, older, readId, writeId } = setUp(t, durable)
    // Any write to the ID races with commits. It is visible only if the ID differs from that in the data file.
    writeId(older)
    const code = `const { openLmdb } = await import(${JSON.stringify(import.meta.resolve('./key-value.ts'))})
      await openLmdb(${JSON.stringify({ path, mode: 'reader', durable })}).close()`
    const child = spawn(process.execPath, ['--input-type=module', '--eval', code], { stdio: 'inherit' })
    assert.deepEqual(await once(child, 'exit'), [0, null])
    assert.deepEqual(readId(), older)
    await kv.close()
  })

  test(`the writer of ${store} does not build on an older transaction, and loses nothing`, async (t) => {
    const { open, kv, older, writeId } = setUp(t, durable)
    writeId(older)
    assert.throws(() => put(kv, 3), { code: 'store/stale-transaction' })
    assert.throws(() => kv.clear('code'), { code: 'store/stale-transaction' })
    await kv.close()
    const reopened = open()
    assert.equal(
      reading(reopened, (tx) => tx.get('meta', KEY)?.[0]),
      2,
    )
    put(reopened, 3)
    await reopened.close()
  })
}
