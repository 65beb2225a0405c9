import assert from 'node:assert/strict'
import { mkdtempDisposableSync, readdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import type { FaultTable } from './chaos.ts'
import { runTable } from './run-table.ts'

/** Runs faults that do what their names say. Returns what happened, and how many directories were kept. */
async function run(...faults: string[]): Promise<[string, number]> {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-table-'))
  const events: string[] = []
  const start: FaultTable['start'] = async (first, { ends }) => {
    ends.defer(() => void events.push('stop'))
    assert.notEqual(first, 'unstartable')
    return {
      accepts: (fault) => fault !== 'fresh',
      inject: async (fault) => (fault === 'violates' ? ['a step back'] : assert.notEqual(fault, 'throws')),
      ...(first === 'loses' && { finish: async () => ['a lost block'] }),
    }
  }
  const options = { seed: 1, dir: dir.path, log() {}, keepsLogs: false }
  for await (const outcome of runTable({ name: 'table', minutes: 1, faults, start }, options))
    events.push(`${outcome.violations.length > 0 ? 'FAILED ' : ''}${outcome.faults.join('+')}`)
  return [events.join(', '), readdirSync(dir.path).length]
}

test('runTable shares a rig until a fault needs a new one', async () => {
  assert.deepEqual(await run('a', 'b', 'fresh', 'c'), ['a, b, stop, fresh, c, stop', 0])
})

test('runTable continues on a new rig after a failure, and keeps the logs', async () => {
  assert.deepEqual(await run('violates', 'throws', 'a'), [
    'FAILED violates, stop, FAILED throws, stop, a, stop',
    2,
  ])
})

test('runTable fails all faults of a rig that does not start, or whose final checks object', async () => {
  assert.deepEqual(await run('unstartable', 'a'), ['FAILED unstartable+a, stop', 1])
  assert.deepEqual(await run('loses', 'a'), ['loses, a, FAILED loses+a, stop', 1])
})
