import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { utf8 } from '#base/lib/bytes.ts'
import { type Calls, readCalls } from '#gateway/calls/calls.ts'
import { FETCHED } from '#gateway/forward/origin.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'
import { NodeConsumers } from './node-consumers.ts'

const address = (n: number): string => `0x${n.toString(16).padStart(40, 'a')}`

function record(consumers: NodeConsumers, call: object, endMs = 0, keyName?: string): void {
  consumers.record(readCalls(utf8(JSON.stringify(call))) as Calls, [{ origin: FETCHED }], { endMs, keyName })
}

const listed = (consumers: NodeConsumers, nowMs = 0): string[] =>
  consumers.top(nowMs).map(({ kind, name, calls }) => `${kind} ${name} ${calls}`)

test('a gateway lists only the calls of a batch that needed the node, with their reason', async () => {
  await using stage = await openHarness({
    replicas: [
      {
        respond: (_, params) => (JSON.stringify(params).includes(address(1)) ? { result: '0x' } : undefined),
      },
    ],
    masters: [() => ({ result: '0x' })],
  })

  await stage.post(
    [1, 2, 2].map((n, id) => rpc('eth_call', [{ to: address(n), data: `0x70a08231${id}0` }, '0x1'], id)),
  )

  const counted = { reason: 'block is older than the stored ones', calls: 2 }
  assert.deepEqual(stage.gateway.nodeConsumers(), [
    { kind: 'contract', name: address(2), ...counted },
    { kind: 'function', name: `${address(2)} 0x70a08231`, ...counted },
  ])
  assert.ok(!JSON.stringify(stage.gateway.status()).includes(address(2)), 'the status may be public')
})

test('NodeConsumers names a contract in each form of call, and nothing that is not an address', () => {
  const consumers = new NodeConsumers()
  const calls = [
    rpc('eth_estimateGas', [{ to: address(1).replaceAll('a', 'A'), input: '0xA9059CBB' }]),
    rpc('eth_getLogs', [{ address: [address(1)] }]),
    rpc('eth_getStorageAt', [address(1), '0x0', 'latest']),
    rpc('eth_getLogs', [{ address: [address(2), address(3)] }]),
    rpc('eth_getBalance', [address(4), 'latest']),
    rpc('eth_call', [{ to: '<script>', data: '0x12345678' }]),
    rpc('eth_call', [null]),
  ]

  for (const call of calls) record(consumers, call, 0, 'shop')

  assert.deepEqual(listed(consumers), [
    `contract ${address(1)} 3`,
    `function ${address(1)} 0xa9059cbb 1`,
    'key shop 7',
  ])
})

test('NodeConsumers finds a frequent contract in a flood of new ones, and forgets it after a minute', () => {
  const consumers = new NodeConsumers()
  const total = 10_000

  // The frequent one first appears once the table is full.
  for (let i = 1; i <= total; i++)
    record(consumers, rpc('eth_getCode', [address(i > 1_000 && i % 10 === 0 ? 0 : i), 'latest']))

  const top = consumers.top(50_000)
  const { name, calls } = top[0] ?? assert.fail()
  assert.equal(name, address(0))
  assert.ok(calls < 900 && calls >= 900 - total / 65, `a bounded table undercounts, but counted ${calls}`)
  assert.ok(top.length <= 16)
  assert.deepEqual(listed(consumers, 60_000), [])
})
