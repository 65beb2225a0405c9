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
import { createFeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import { fromUtf8, toHex } from '#base/lib/bytes.ts'
import { type Checkpoint, CHECKPOINT_FILE, encodeCheckpoint } from '#master/publish/checkpoint.ts'
import { previousSettings } from './previous-generation.ts'

test("previousSettings reads the schema and the trace format of the generation before, which is reth's if it names none", () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-generations-'))
  const [record] = new History().command('generation m1')
  assert.ok(record?.body.kind === 'generation')
  for (const [i, format] of ['geth', undefined].entries()) {
    const old = generationPath(dir.path, i + 1)
    const next = generationPath(dir.path, i + 2)
    assert.deepEqual(previousSettings(next, i + 2), {})
    const settings = traceFormatField(format)
    const generation = toHex(encodeRecord({ ...record, body: { ...record.body, settings } }))
    const feedMachine = createFeedMachine()
    feedMachine.step(0, { ...record, schema: 2 + i })
    const machine = fromUtf8(feedMachine.encode())
    mkdirSync(old, { recursive: true })
    writeFileSync(
      join(old, CHECKPOINT_FILE),
      encodeCheckpoint({ state: { generation, machine } } as Checkpoint),
    )
    assert.deepEqual(previousSettings(next, i + 2), { traceFormat: format ?? 'reth', schema: 2 + i })
  }
})

test('previousSettings does not fail the start of a master if the old checkpoint is unreadable', () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-generations-'))
  mkdirSync(join(generationPath(dir.path, 1), CHECKPOINT_FILE), { recursive: true })
  assert.deepEqual(previousSettings(generationPath(dir.path, 2), 2), {})
})
