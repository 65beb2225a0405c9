import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Session } from '#master/session/session.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import { silent } from '#io/logger.ts'
import { createClientCareTracker } from '#master/session/client-care-status.ts'
import { moveHead } from './move-head.ts'

const refAt = (number: number): BlockRef =>
  ({ number, hash: `0x${String(number).padStart(64, '0')}` }) as BlockRef

/** Creates a client that responds VALID to everything but stays at block 96. */
function stuckClient(debug: 'open' | 'closed') {
  const requests: string[] = []
  const warnings: string[] = []
  const client = {
    request: async (method: string, params: readonly unknown[]) => {
      requests.push(`${method} ${params.join(' ')}`)
      if (method !== 'debug_setHead') return { result: { ...refAt(96), number: '0x60' } }
      return debug === 'open'
        ? { result: null }
        : { error: { code: -32601, message: 'method not available' } }
    },
  }
  const log = {
    ...silent,
    info: () => {},
    warn: (_: string, facts?: object) => warnings.push(JSON.stringify(facts)),
  }
  const session = { deps: { client }, clientCare: createClientCareTracker(log) } as unknown as Session
  const engine = { request: async () => ({ result: { payloadStatus: { status: 'VALID' } } }) }
  const readBack = { heads: () => undefined } as unknown as ReadBack
  return {
    requested: requests,
    warnings,
    move: () => moveHead(session, engine, readBack, refAt(96), refAt(105)),
  }
}

test('moveHead calls debug_setHead if the client responds VALID without moving its head', async () => {
  const { requested, warnings, move } = stuckClient('open')
  assert.equal(await move(), false)
  assert.equal(requested.at(-1), 'debug_setHead 0x60')
  assert.deepEqual(warnings, [])
})

test('moveHead logs the remedy once if the client does not allow debug_setHead', async () => {
  const { warnings, move } = stuckClient('closed')
  for (let i = 0; i < 3; i++) assert.equal(await move(), false)
  assert.equal(warnings.length, 1)
  assert.match(warnings[0] as string, /stuck: .*debug namespace.*debug\.setHead\(\\"0x60\\"\)/)
})

test('moveHead warns once if the client accepts debug_setHead and stays stuck', async () => {
  const { warnings, move } = stuckClient('open')
  for (let i = 0; i < 3; i++) assert.equal(await move(), false)
  assert.equal(warnings.length, 1)
  assert.match(warnings[0] as string, /debug_setHead had no effect/)
})
