import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'

const MIB = 2 ** 20
const callOf = (bytes: number) => rpc('eth_call', [{ input: `0x${'0'.repeat(bytes)}` }, 'latest'])

test('with a raised --max-request-size, only the calls that no link carries fail, and say why', async () => {
  await using stage = await openHarness({
    replicas: [{ respond: () => ({ result: '0x' }) }],
    bodyBytesMax: 128 * MIB,
  })

  const alone = await stage.post(callOf(64 * MIB))
  assert.equal(alone.json.error.code, -32003)
  assert.match(alone.json.error.message, /request too large.*--max-request-size.* 67043328 bytes/)

  const { json } = await stage.post([callOf(2 * MIB), callOf(63 * MIB), callOf(2)])
  assert.deepEqual(
    (json as { result?: string; error?: { code: number } }[]).map(
      ({ result, error }) => result ?? error?.code,
    ),
    ['0x', -32003, '0x'],
  )
})
