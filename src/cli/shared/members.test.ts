import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { silent } from '#io/logger.ts'
import { openScope } from '#lib/scope.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { openDirectory } from './members.ts'

const membersJson = (...replicas: string[]): string => JSON.stringify({ replicas })
const none = { replicas: [], masters: [], membersPath: undefined }

test('openDirectory reloads the members file and ignores invalid versions', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-members-'))
  const membersPath = join(dir, 'members.json')
  const clock = createVirtualClock()
  const scope = openScope('test')
  try {
    writeFileSync(membersPath, '{"replicas":["a:1"]}')
    const { directory, reload } = openDirectory({ ...none, membersPath }, { clock, log: silent }, scope)
    const seen: string[] = []
    directory.watch('replica', (addresses) => seen.push(addresses.join()))
    const invalid = [
      '',
      '{',
      '{"replicas":[]}',
      ...['http://a', 'a', 'a 1', 'a:', 'a:1x', '\u0000:1', 'unix:'].map((one) => membersJson(one)),
    ]
    for (const text of [membersJson('a:1', 'b:1'), ...invalid]) {
      writeFileSync(membersPath, text)
      await clock.advance(1_000)
    }
    assert.deepEqual(seen, ['a:1', 'a:1,b:1'])
    writeFileSync(membersPath, '{"replicas":["b:1"],"masters":["m:1"]}')
    reload?.()
    assert.equal(seen.at(-1), 'b:1')
  } finally {
    await scope.close()
    rmSync(dir, { recursive: true })
  }
})

test('openDirectory rejects a URL as a link address, and missing or conflicting options', () => {
  const deps = { clock: createVirtualClock(), log: silent }
  const open = (values: Partial<Parameters<typeof openDirectory>[0]>) => () =>
    openDirectory({ ...none, ...values }, deps, openScope('test'))
  assert.throws(
    open({ replicas: ['a:1'], masters: ['http://127.0.0.1:8640'] }),
    /use the link address .*--link/,
  )
  assert.throws(open({}), /a gateway needs at least one replica: .*--join.*--replicas/)
  assert.throws(open({ replicas: ['a:1'], membersPath: '/x' }), /cannot be combined/)
})
