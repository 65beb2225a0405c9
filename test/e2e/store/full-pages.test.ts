import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { POSTINGS, runOf } from '#store/log-index/posting-runs.ts'

test('a sorted run fills LMDB pages completely, both at the end of its table and before other runs', async (t) => {
  const path = mkdtempSync(join(tmpdir(), 'drover-pages-'))
  const kv = openLmdb({ path, mode: 'writer', durable: false })
  t.after(() => kv.close().finally(() => rmSync(path, { recursive: true })))
  const postings = Array.from({ length: 24_000 }, (_, i) => i)
  for (const level of [2, 1]) kv.write((tx) => POSTINGS.pack(tx, runOf(level, 0), postings))
  assert.ok(kv.bytes('postings') < 1.25 * 2 * 8 * postings.length, `${kv.bytes('postings')} bytes`)
})
