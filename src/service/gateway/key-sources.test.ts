import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import type { Runtime } from '#runtime/runtime.ts'
import { silent } from '#io/logger.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { openScope } from '#lib/scope.ts'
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
  const start = async (): Promise<string[]> => {
    const seen: string[] = []
    await followKeys(values, (keys) => seen.push([...keys.keys()].join()), {
      clock,
      scope,
      log: silent,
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
  write('shop', 'wallet')
  await clock.advance(1_000)
  assert.deepEqual(seen, ['shop', 'shop,wallet'])
  for (const name of readdirSync(values.controlCachePath))
    assert.doesNotMatch(readFileSync(join(values.controlCachePath, name), 'utf8'), /shopshop/)
})
