import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync, utimesSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { collectBody } from '#base/io/net/http.ts'
import { createSpools, type SpoolLimits } from './spools.ts'

function rig(t: TestContext, limits: Partial<SpoolLimits> = {}) {
  const folder = mkdtempSync(join(tmpdir(), 'drover-spools-'))
  t.after(() => rmSync(folder, { recursive: true }))
  return {
    folder,
    spools: createSpools(folder, {
      responseBytesMax: 1e7,
      bytesMax: 1e7,
      callerBytesMax: 1e7,
      freeBytesMin: 0,
      ageMaxMs: 1e7,
      ...limits,
    }),
  }
}

test('a spool returns what was written and is deleted after it is read', async (t) => {
  const { folder, spools } = rig(t)
  const read = spools.create()
  const cancelled = spools.create()
  const bytes = randomBytes(1_500_000)
  for (const name of [read, cancelled]) assert.ok(spools.append(name, bytes))
  assert.ok(await spools.write(read, bytes))
  assert.ok(Buffer.concat([bytes, bytes]).equals(await collectBody({ body: spools.read(read) })))
  spools.read(cancelled).cancel()
  assert.deepEqual(readdirSync(folder), [])
})

test('spools share one quota; an expired spool is evicted and its reader fails', async (t) => {
  const { folder, spools } = rig(t, { bytesMax: 10 })
  const old = spools.create()
  const young = spools.create()
  assert.ok(spools.append(old, new Uint8Array(6)))
  assert.ok(!spools.append(young, new Uint8Array(5)))
  utimesSync(join(folder, old.name), 0, 0)
  assert.ok(spools.append(young, new Uint8Array(5)))
  await assert.rejects(collectBody({ body: spools.read(old) }), /cannot be read/)
})

test('append and write keep the minimum of disk space free', async (t) => {
  const { spools } = rig(t, { freeBytesMin: Number.POSITIVE_INFINITY })
  assert.ok(!spools.append(spools.create(), new Uint8Array(1)))
  assert.ok(!(await spools.write(spools.create(), new Uint8Array(1))))
})

test('a caller that never reads its spools leaves capacity for others', (t) => {
  const { spools } = rig(t, { callerBytesMax: 10 })
  const fits = [1, 1, 2].map((callerKey) => spools.append(spools.create(callerKey), new Uint8Array(6)))
  assert.deepEqual(fits, [true, false, true])
})

test('a spool that cannot be deleted fails neither its owner nor later spools', (t) => {
  const { folder, spools } = rig(t)
  const spool = spools.create()
  mkdirSync(join(folder, spool.name)) // not even root can unlink it
  spools.drop(spool)
  spools.read(spool).cancel()
  utimesSync(join(folder, spool.name), 0, 0)
  assert.ok(spools.append(spools.create(), new Uint8Array(1)))
})

test('append and write return false if the disk turns out to be full', async (t) => {
  const { folder, spools } = rig(t, { ageMaxMs: Number.POSITIVE_INFINITY })
  const spool = spools.create()
  symlinkSync('/dev/full', join(folder, spool.name))
  assert.ok(!spools.append(spool, new Uint8Array(1)))
  assert.ok(!(await spools.write(spool, new Uint8Array(1))))
  assert.equal(spool.length, 0)
})
