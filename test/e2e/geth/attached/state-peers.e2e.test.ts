/** An on-demand replica beside a complete one: no kind of call makes it ask the node, until that peer is gone. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { fetchedKeys, startOnDemand } from '#test/differential/attached/on-demand.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { startAttachedRig } from './rig.ts'

const WAIT_MS = 60_000
const quantity = (number: number): string => `0x${number.toString(16)}`

test('an on-demand replica traces blocks on the keys of its peer, and uses the node only without one', {
  ...needs('geth'),
}, async (t) => {
  process.env['DROVER_SKIP_SELF_CHECK'] = '*' // its calls would count as forwarded
  const rig = await startAttachedRig({
    accounts: 500,
    slots: 1_500,
    seed: 1,
    history: 8,
    finalityLag: 4,
    payments: 40,
  })
  t.after(() => rig.stop())
  rig.network.begin()
  const { pool, peer, replica, url, stop } = await startOnDemand(rig)
  t.after(stop)
  await rig.network.quiet()
  /** Adds blocks that no call has read yet, and returns the number of the last. */
  const addBlocks = async (count: number): Promise<number> => {
    for (let i = 0; i < count; i++) await rig.network.block()
    const head = await result(rig.twin, 'eth_blockNumber')
    for (const member of [peer.url, replica.url, url])
      await waitFor(
        'the head',
        WAIT_MS,
        async () => (await result(member, 'eth_blockNumber')) === head || undefined,
      )
    return Number(head)
  }
  const hashesOf = async (number: number): Promise<string[]> =>
    (
      (await result(rig.twin, 'eth_getBlockByNumber', [quantity(number), false])) as {
        transactions: string[]
      }
    ).transactions
  let holder = 499
  const balance = (): [string, unknown[]] => ['eth_getBalance', [rig.world.holder(holder--), 'latest']]

  const head = await addBlocks(6)
  const nodeCalls = (): Promise<number> => pool.master.metric('drover_master_forwarded_calls_total')
  const before = await nodeCalls()
  const requests: [string, unknown[]][] = [
    ['trace_filter', [{ fromBlock: quantity(head - 5), toBlock: quantity(head - 3) }]],
    ['trace_replayBlockTransactions', [quantity(head - 2), ['trace', 'stateDiff']]],
    ['debug_traceTransaction', [(await hashesOf(head - 1)).at(-1), { tracer: 'prestateTracer' }]],
    ['debug_traceBlockByNumber', [quantity(head), { tracer: 'prestateTracer' }]],
    balance(),
  ]
  const keysBefore = await fetchedKeys(replica, 'replica')
  for (const request of requests)
    assert.deepEqual(await result(replica.url, ...request), await result(peer.url, ...request), request[0])
  assert.equal(await nodeCalls(), before)
  assert.ok((await fetchedKeys(replica, 'replica')) > keysBefore)

  await peer.process.kill('SIGKILL')
  const keysFromNode = await fetchedKeys(replica, 'node')
  await waitFor('a key from the node', WAIT_MS, async () => {
    // Take a new holder each time, because the replica has those that a block has paid. The second read fetches it.
    const request = balance()
    const expected = await result(rig.twin, ...request)
    for (let read = 0; read < 2; read++) assert.equal(await result(url, ...request), expected)
    return (await fetchedKeys(replica, 'node')) > keysFromNode || undefined
  })
  assert.ok((await nodeCalls()) > before)
})
