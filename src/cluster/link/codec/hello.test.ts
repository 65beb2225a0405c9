import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { Fault } from '#base/lib/fault.ts'
import { STREAMS_MAX } from './link.ts'
import { decodeMember, encodeMember, MEMBER_ROLES } from './hello.ts'

const u32 = fc.integer({ min: 0, max: 0xffff_ffff })
const text = fc.string({ unit: 'grapheme', minLength: 1, maxLength: 20 })
const member = fc.record(
  {
    role: fc.constantFrom(...MEMBER_ROLES),
    chainId: fc.maxSafeNat(),
    genesisHash: fc.constant(`0x${'ab'.repeat(32)}` as BlockHash),
    generation: u32,
    streams: fc.integer({ min: 1, max: STREAMS_MAX }),
    recordVersion: u32,
    feed: text,
    isDevNode: fc.constant(true),
    clientAgeMs: fc.maxSafeNat(),
  },
  {
    noNullPrototype: true,
    requiredKeys: ['role', 'chainId', 'genesisHash', 'generation', 'streams', 'recordVersion'],
  },
)

test('encodeMember and decodeMember round-trip', async () => {
  await fc.assert(fc.property(member, (words) => assert.deepEqual(decodeMember(encodeMember(words)), words)))
})

test('decodeMember either decodes arbitrary bytes or throws link/malformed', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 200 }), (wild) => {
      try {
        decodeMember(wild)
      } catch (error) {
        assert(error instanceof Fault && error.code === 'link/malformed', String(error))
      }
    }),
  )
})
