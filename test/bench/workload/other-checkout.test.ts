import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import '#test/support/wasm.ts'
import { createCallerHandshake, createServerHandshake } from '#cluster/net/handshake-machine.ts'
import { LINK_VERSIONS, rangeText } from '#cluster/net/versions.ts'
import { INCOMPATIBLE, incompatibleFormats } from './other-checkout.ts'

test('incompatibleFormats names a protocol without a common version', async (t) => {
  const project = mkdtempSync(join(tmpdir(), 'drover-checkout-'))
  t.after(() => rmSync(project, { recursive: true }))
  mkdirSync(join(project, 'src', 'net'), { recursive: true })
  writeFileSync(
    join(project, 'src', 'net', 'versions.ts'),
    'export const LINK_VERSIONS = { from: 4, to: 5 }, STATE_VERSIONS = { from: 1, to: 99 }',
  )
  assert.deepEqual(await incompatibleFormats(project), [
    `LINK_VERSIONS is 4–5 there and ${rangeText(LINK_VERSIONS)} here`,
  ])
  assert.deepEqual(await incompatibleFormats(join(import.meta.dirname, '..', '..', '..')), [])
})

test('INCOMPATIBLE matches the error of a handshake without a common version', () => {
  const nonce = new Uint8Array(32)
  const link = { versions: LINK_VERSIONS, secret: undefined }
  const caller = createCallerHandshake(
    { ...link, versions: { from: 4, to: 5 }, role: 'replica', name: 'r1', service: 'link' },
    nonce,
  )
  const server = createServerHandshake(() => ({ name: 'm1', services: { link }, about: () => nonce }), nonce)
  assert.throws(() => server.take(caller.first ?? assert.fail()), INCOMPATIBLE)
})
