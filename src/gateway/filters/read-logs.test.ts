import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { readBody } from '#ethereum/rpc/server/envelope.ts'
import { errorText, resultText } from '#ethereum/rpc/server/errors.ts'
import { readLogs } from './read-logs.ts'

test('readLogs splits a filter with thousands of topics into bodies that a replica accepts', async () => {
  const blocks = Array.from({ length: 64 }, (_, number) => ({
    block: { number, hash: `0x${number}` as BlockHash },
    isRemoved: false,
  }))
  const some = Array.from({ length: 1_000 }, (_, i) => `0x${i}`)
  const lists = await readLogs(
    blocks,
    { address: some, topics: [some, some, some, some] },
    {
      signal: new AbortController().signal,
      async request(bytes) {
        const body = readBody(bytes)
        if (body.kind === 'rejected') return { batch: false, items: [{ kind: 'responded', json: body.json }] }
        const calls = JSON.parse(fromUtf8(bytes)) as { params: [{ blockHash: string }] }[]
        const items = calls.map(({ params }) => ({
          kind: 'responded' as const,
          json: resultText('1', `["${params[0].blockHash}"]`),
        }))
        return { batch: true, items }
      },
    },
  )
  assert.deepEqual(
    lists,
    blocks.map(({ block }) => `"${block.hash}"`),
  )
})

test('readLogs applies criteria in every spelling that geth accepts', async () => {
  const blocks = [{ block: { number: 1, hash: '0x1' as BlockHash }, isRemoved: false }]
  await readLogs(
    blocks,
    { Address: '0xa', topics: [], TOPICS: ['0xb'] },
    {
      signal: new AbortController().signal,
      async request(bytes) {
        assert.deepEqual(JSON.parse(fromUtf8(bytes))[0].params, [
          { blockHash: '0x1', address: '0xa', topics: ['0xb'] },
        ])
        return { batch: true, items: [{ kind: 'responded', json: resultText('1', '[]') }] }
      },
    },
  )
})

test('readLogs retries an unknown block with the same body object, so that it goes to another replica', async () => {
  const blocks = [{ block: { number: 1, hash: '0x1' as BlockHash }, isRemoved: true }]
  const json = errorText('1', { code: -32000, message: 'unknown block' })
  const bodies: Uint8Array[] = []
  const lists = await readLogs(
    blocks,
    {},
    {
      signal: new AbortController().signal,
      async request(bytes) {
        bodies.push(bytes)
        return { batch: true, items: [{ kind: 'responded', json }] }
      },
    },
  )
  assert.deepEqual([lists, bodies.length, new Set(bodies).size], [undefined, 4, 1])
})
