import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { openHarness, rpc, type StubHandler } from '#gateway/testing/harness.ts'
import type { StubMaster } from '#gateway/testing/stub-master.ts'
import { headAt } from '#gateway/testing/stub-replica.ts'

const ADDRESS = `0x${'1'.repeat(40)}`
const OLD_HASH = headAt(1).head.hash

const RESULTS: Readonly<Record<string, unknown>> = {
  eth_getBlockByHash: { number: '0x65' },
  eth_feeHistory: { baseFeePerGas: ['0x1', '0x1'] },
}

/** Makes a master respond with `respond`, and returns the list of its requests as `method` or `method (cause)`. */
function recordAt(master: StubMaster, respond: StubHandler): string[] {
  const received: string[] = []
  master.forward = async (body) => {
    const { method, params, cause } = JSON.parse(fromUtf8(body))
    if (method.startsWith('eth_')) received.push(cause === undefined ? method : `${method} (${cause})`)

    const response = (await respond(method, params)) ?? { retry: 'lost' }
    const json = JSON.stringify({ jsonrpc: '2.0', id: 1, ...response })
    const item =
      'retry' in response ? { kind: 'retry' as const, cause: response.retry } : { kind: 'responded' as const }
    return { batch: false, items: [{ ...item, json }] }
  }
  return received
}

/** Opens a gateway whose only replica has gone, so that its nodes stand in. */
async function openWithoutReplica(masters: number) {
  const stage = await openHarness({
    replicas: [{ respond: () => undefined }],
    masters: Array.from({ length: masters }, () => () => undefined),
  })
  await stage.replicas[0]?.port.close()
  await stage.clock.advance(600)
  return stage
}

for (const [name, body, expected] of [
  ['a plain call', rpc('eth_getBalance', [ADDRESS, 'latest']), ['eth_getBalance']],
  [
    'the lookup of a block',
    rpc('eth_getBalance', [ADDRESS, { blockHash: OLD_HASH }]),
    ['eth_getBlockByHash (check)', 'eth_getBalance'],
  ],
  [
    'a lookup with the method of the call',
    rpc('eth_getBlockByHash', [OLD_HASH, true]),
    ['eth_getBlockByHash', 'eth_getBlockByHash (check)'],
  ],
  ['a derived fee', rpc('eth_gasPrice'), ['eth_feeHistory', 'eth_maxPriorityFeePerGas (check)']],
] as const)
  test(`a node gets one request of its own for ${name}, and any other as an extra one`, async () => {
    await using stage = await openWithoutReplica(1)
    const received = recordAt(stage.masters[0] as StubMaster, (method) => ({
      result: RESULTS[method] ?? '0x1',
    }))

    assert.equal((await stage.post(body)).json.error, undefined)
    assert.deepEqual(received, expected)
  })

for (const retry of ['deferred', 'left'] as const)
  test(`the retry after a master has reported '${retry}' is an extra request`, async () => {
    await using stage = await openWithoutReplica(1)
    const received: string[] = recordAt(stage.masters[0] as StubMaster, () =>
      received.length === 1 ? { retry } : { result: '0x1' },
    )

    await stage.post(rpc('eth_getBalance', [ADDRESS, 'latest']))
    assert.deepEqual(received, ['eth_getBalance', 'eth_getBalance (check)'])
  })

test('a hedge is an extra request at the other node', async () => {
  await using stage = await openWithoutReplica(2)
  const slowly = () => stage.clock.sleep(800).then(() => ({ result: '0x1' }))
  const received = stage.masters.map((master) => recordAt(master, slowly))

  await stage.post(rpc('eth_getBalance', [ADDRESS, 'pending']))
  assert.deepEqual(received.flat().toSorted(), ['eth_getBalance', 'eth_getBalance (hedge)'])
})

test('a hedge that has no token becomes the own call once the first node has stalled', async () => {
  await using stage = await openWithoutReplica(2)
  let first: StubMaster | undefined
  const received = stage.masters.map((master) => {
    const own: string[] = recordAt(master, () => {
      first ??= master
      if (master === first) return new Promise(() => {})
      return own.at(-1)?.endsWith('(hedge)') ? { retry: 'deferred' } : { result: '0x1' }
    })
    return own
  })
  stage.clock.after(1_000, () => {
    if (first !== undefined) first.client = { ...first.client, state: 'silent' }
    first?.changed()
  })

  assert.equal((await stage.post(rpc('eth_getBalance', [ADDRESS, 'pending']))).json.result, '0x1')
  assert.ok(received.flat().includes('eth_getBalance (hedge)'))
})
