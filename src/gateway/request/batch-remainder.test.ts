import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { collectBody } from '#base/io/net/http.ts'
import { concatStreams } from '#base/lib/byte-stream.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import type { Call } from '#gateway/calls/calls.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'
import { BatchRemainder } from './batch-remainder.ts'

/** Sends a batch to a replica that has room for two responses, and returns each result's length or error code. */
async function outcomesOf(
  sizes: readonly number[],
  bytesMax: number,
  isLowOnMemory = (_sent: number) => false,
) {
  let sent = 0
  await using stage = await openHarness({
    replicas: [{ respond: () => undefined }],
    isLowOnMemory: () => isLowOnMemory(sent),
  })

  const itemOf = ({ id, params }: ReturnType<typeof rpc>, at: number): ResponseItem => {
    if (at >= 2) return { kind: 'forward', reason: 'batch_size', blocks: [], otherwise: '{}' }
    const result = 'x'.repeat(Number(params[0]))
    return { kind: 'responded', json: JSON.stringify({ jsonrpc: '2.0', id, result }) }
  }
  const [replica] = stage.replicas
  assert.ok(replica)
  replica.settings = `batchResponseBytesMax=${bytesMax}`
  replica.respond = (body, { head }) => {
    sent++
    const calls = JSON.parse(fromUtf8(body))
    return { batch: Array.isArray(calls), items: [calls].flat().map(itemOf), block: head.head }
  }
  await stage.clock.advance(1_000)

  const { json } = await stage.post(sizes.map((size) => rpc('eth_getCode', [size, 'latest'])))
  return (json as { result?: string; error?: { code: number } }[]).map(
    ({ result, error }) => result?.length ?? error?.code,
  )
}

test('a gateway sends the calls that a replica has left out, and buffers their streams', async () => {
  const sizes = [10, 10, 1_100_000, 10, 1_100_000, 1_100_000]
  assert.deepEqual(await outcomesOf(sizes, 100_000_000), sizes)
})

test('the response that exceeds the limit is still sent, and the later calls fail', async () => {
  const remainder = new BatchRemainder([{ kind: 'responded', json: 'aa' }], 7, () => false)
  const call = { idText: '1', notification: false } as Call
  const settled = ['bbb', 'cc', 'dddd', 'e'].map((text) =>
    remainder.settle(call, async () => ({ json: concatStreams(text.split('').map((letter) => [letter])) })),
  )

  const texts = []
  for (const { json = '' } of await Promise.all(settled))
    texts.push(fromUtf8(await collectBody({ body: json })))
  assert.deepEqual(texts.slice(0, 3), ['bbb', 'cc', 'dddd'])
  assert.match(texts[3] as string, /-32003/)
})

test('a batch without a limit ends when memory is low', async () => {
  const outcomes = await outcomesOf([1, 2, 3, 4, 5], Number.MAX_SAFE_INTEGER, (sent) => sent >= 3)
  assert.deepEqual(outcomes, [1, 2, 3, 4, -32005])
})
