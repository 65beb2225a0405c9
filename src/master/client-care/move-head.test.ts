import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { Session } from '#master/session/session.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import { silent } from '#io/logger.ts'
import { createAids } from '#master/session/aids.ts'
import { moveHead } from './move-head.ts'

const refAt = (number: number): BlockRef =>
  ({ number, hash: `0x${String(number).padStart(64, '0')}` }) as BlockRef

/** Creates a client that responds VALID to everything but stays at block 96. */
function deaf(debug: 'open' | 'closed') {
  const asked: string[] = []
  const told: string[] = []
  const client = {
    request: async (method: string, params: readonly unknown[]) => {
      asked.push(`${method} ${params.join(' ')}`)
      if (method !== 'debug_setHead') return { result: { ...refAt(96), number: '0x60' } }
      return debug === 'open'
        ? { result: null }
        : { error: { code: -32601, message: 'method not available' } }
    },
  }
  const log = {
    ...silent,
    info: () => {},
    warn: (_: string, facts?: object) => told.push(JSON.stringify(facts)),
  }
  const session = { parts: { client }, clientCare: createAids(log) } as unknown as Session
  const engine = { request: async () => ({ result: { payloadStatus: { status: 'VALID' } } }) }
  const readBack = { heads: () => undefined } as unknown as ReadBack
  return { asked, told, move: () => moveHead(session, engine, readBack, refAt(96), refAt(105)) }
}

test('moveHead calls debug_setHead if the client responds VALID without moving its head', async () => {
  const { asked, told, move } = deaf('open')
  assert.equal(await move(), false)
  assert.equal(asked.at(-1), 'debug_setHead 0x60')
  assert.deepEqual(told, [])
})

test('moveHead logs the remedy once if the client does not allow debug_setHead', async () => {
  const { told, move } = deaf('closed')
  for (let i = 0; i < 3; i++) assert.equal(await move(), false)
  assert.equal(told.length, 1)
  assert.match(told[0] as string, /stuck: .*debug namespace.*debug\.setHead\(\\"0x60\\"\)/)
})
