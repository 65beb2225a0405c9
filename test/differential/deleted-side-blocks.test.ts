import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DeletedSideBlocks } from './deleted-side-blocks.ts'

const SIDE = `0x${'51'.repeat(32)}`
const CANONICAL = `0x${'ca'.repeat(32)}`
const rawBlock = (hash: string) => ({ method: 'debug_getRawBlock', params: [hash] })
const notFound = (hash: string) => ({ error: { code: -32_000, message: `block ${hash} not found` } })

test('a side block may differ only once geth has deleted it, and only as geth had it or as unknown', async () => {
  let block: object | null = {}
  const blocks = new DeletedSideBlocks([SIDE], async (body) => {
    const { method, params } = JSON.parse(body)
    return method === 'eth_getBlockByHash' ? { result: block } : notFound(params[0])
  })
  const verdicts = (hash: string): Promise<boolean[]> => {
    const replies = [
      { result: '0x01' },
      notFound(hash),
      { result: '0x02' },
      { result: null },
      notFound('0x0'),
    ]
    return Promise.all(replies.map((reply) => blocks.allows(rawBlock(hash), reply)))
  }
  for (const hash of [SIDE, CANONICAL]) await blocks.record(rawBlock(hash), { result: '0x01' })
  assert.deepEqual(await verdicts(SIDE), Array(5).fill(false))
  block = null
  assert.deepEqual(await verdicts(SIDE), [true, true, false, false, false])
  assert.deepEqual(await verdicts(CANONICAL), Array(5).fill(false))
  const byHash = (isFull: boolean) => ({ method: 'eth_getBlockByHash', params: [SIDE, isFull] })
  assert.ok(await blocks.allows(byHash(false), { result: {} }), "the gateway's own lookup")
  assert.ok(!(await blocks.allows(byHash(true), { result: {} })), 'other parameters')
})
