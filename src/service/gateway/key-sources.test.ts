import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import fs, { mkdtempDisposableSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import * as v from 'valibot'
import { type ControlSettings, openControlCache } from '#service/control/open.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { openScope } from '#base/lib/scope.ts'
import { followKeys } from './key-sources.ts'

test('a gateway starts with the last accepted API keys while their file is invalid, and not with a revoked one', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-keys-'))
  await using scope = openScope('test')
  const clock = createVirtualClock()
  const values = { keys: join(dir.path, 'keys.json'), controlCachePath: join(dir.path, 'cache') }
  const write = (...names: string[]) =>
    writeFileSync(
      values.keys,
      JSON.stringify(Object.fromEntries(names.map((name) => [name, { key: name.repeat(4) }]))),
    )
  const jobs = new Map<string, string>()
  const errors: unknown[] = []
  const start = async (): Promise<string[]> => {
    const seen: string[] = []
    await followKeys(values, (keys) => seen.push([...keys.keys()].join()), {
      clock,
      scope,
      log: {
        ...silent,
        error: (_: string, fields: { error: string }) => errors.push(fields.error),
        recordJob: (job: string, outcome: string) => jobs.set(job, outcome),
      },
    } as unknown as Runtime)
    return seen
  }
  writeFileSync(values.keys, '{')
  await assert.rejects(start, /is not JSON/)
  write('shop', 'revoked')
  await start()
  write('shop')
  await clock.advance(1_000)
  writeFileSync(values.keys, '{')
  const seen = await start()
  assert.equal(jobs.get('api-keys'), 'failed', 'status reports the rejected file')
  await clock.advance(1_000)
  const warned = errors.filter((error) => /is not JSON.*removed from it still works/.test(String(error)))
  assert.equal(warned.length, 2, 'the new gateway and the running one')
  write('shop', 'wallet')
  await clock.advance(1_000)
  assert.deepEqual(seen, ['shop', 'shop,wallet'])
  assert.equal(jobs.get('api-keys'), 'succeeded')
  for (const name of readdirSync(values.controlCachePath))
    assert.doesNotMatch(readFileSync(join(values.controlCachePath, name), 'utf8'), /shopshop/)
})

test('a full disk costs the cached API keys only if they are outdated', (t) => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-keys-'))
  const cache = openControlCache<string[]>(
    { name: 'keys', shape: v.array(v.string()), isStaleUnsafe: true },
    { control: 'a:1', controlCachePath: dir.path } as ControlSettings,
    silent,
  )
  cache.write(['shop', 'revoked'])
  const full = t.mock.method(fs, 'writeFileSync', () => assert.fail('no space left on device'))
  syncBuiltinESMExports()
  const kept = [['shop', 'revoked'], ['shop']].map((keys) => (cache.write(keys), cache.read()))
  full.mock.restore()
  syncBuiltinESMExports()
  assert.deepEqual(kept, [['shop', 'revoked'], undefined])
})
