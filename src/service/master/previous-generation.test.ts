import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { traceFormatField } from '#ethereum/chain/trace-format.ts'
import { generationPath } from '#service/options/datadir.ts'
import { encodeRecord } from '#cluster/feed/codec/record.ts'
import { History } from '#cluster/feed/fork-choice/testing/history.ts'
import { toHex } from '#base/lib/bytes.ts'
import { type Checkpoint, CHECKPOINT_FILE, encodeCheckpoint } from '#master/publish/checkpoint.ts'
import { previousTraceFormat } from './previous-generation.ts'

test("previousTraceFormat reads the format of the generation before, which is reth's if it names none", () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-generations-'))
  const [record] = new History().command('generation m1')
  assert.ok(record?.body.kind === 'generation')
  for (const [i, format] of ['geth', undefined].entries()) {
    const old = generationPath(dir.path, i + 1)
    const next = generationPath(dir.path, i + 2)
    assert.equal(previousTraceFormat(next, i + 2), undefined)
    const settings = traceFormatField(format)
    const generation = toHex(encodeRecord({ ...record, body: { ...record.body, settings } }))
    mkdirSync(old, { recursive: true })
    writeFileSync(join(old, CHECKPOINT_FILE), encodeCheckpoint({ state: { generation } } as Checkpoint))
    assert.equal(previousTraceFormat(next, i + 2), format ?? 'reth')
  }
})

test('previousTraceFormat does not fail the start of a master if the old checkpoint is unreadable', () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-generations-'))
  mkdirSync(join(generationPath(dir.path, 1), CHECKPOINT_FILE), { recursive: true })
  assert.equal(previousTraceFormat(generationPath(dir.path, 2), 2), undefined)
})
