/** Cross-checks Parity's `trace_*` methods against other methods, on the chain of the conformance suite. */
import assert from 'node:assert/strict'
import test, { before } from 'node:test'
import type { TestHandler } from '#replica/testing/test-handler.ts'
import { needs } from '#test/support/prerequisites.ts'
import { senderTo } from './executed-chain.ts'
import { suiteRpcHandler } from './suite-handler.ts'

type Json = Readonly<Record<string, unknown>>
interface Change {
  readonly '+'?: string
  readonly '-'?: string
  readonly '*'?: { readonly from: string; readonly to: string }
}
interface VmTrace {
  readonly ops: readonly { pc: number; op: string; ex: { used: number }; sub: VmTrace | null }[]
}
interface Replayed {
  readonly transactionHash: string
  readonly output: string
  readonly vmTrace: VmTrace
  readonly trace: readonly Json[]
  readonly stateDiff: Readonly<Record<string, { readonly balance: Change | '=' }>>
}

const needed = needs('execution-apis')
const HEAD = 54
let rpcHandler: TestHandler
before(() => {
  if (needed.skip === undefined) rpcHandler = suiteRpcHandler()
})

async function send(method: string, ...params: readonly unknown[]): Promise<unknown> {
  const { result, error } = await senderTo(rpcHandler)(method, params)
  assert.equal(error, undefined)
  return result
}
const quantity = (value: number): string => `0x${value.toString(16)}`

test('the state diffs of a block transform its parent’s balances into its own', needed, async () => {
  let compared = 0
  for (let number = 40; number <= HEAD; number++) {
    const at = quantity(number)
    const replayed = (await send('trace_replayBlockTransactions', at, ['stateDiff'])) as readonly Replayed[]
    const { withdrawals = [] } = (await send('eth_getBlockByNumber', at, false)) as {
      readonly withdrawals?: readonly { readonly address: string }[]
    }
    const others = new Set(withdrawals.map(({ address }) => address))
    const balances = new Map<string, { readonly first: string; last: string }>()
    for (const { stateDiff } of replayed)
      for (const [address, { balance }] of Object.entries(stateDiff)) {
        if (balance === '=') continue
        const from = balance['*']?.from ?? balance['-'] ?? '0x0'
        const to = balance['*']?.to ?? balance['+'] ?? '0x0'
        const known = balances.get(address)
        if (known === undefined) balances.set(address, { first: from, last: to })
        else {
          assert.equal(from, known.last)
          known.last = to
        }
      }
    for (const [address, { first, last }] of balances) {
      assert.equal(
        await send('eth_getBalance', address, quantity(number - 1)),
        first,
        `${address} before ${at}`,
      )
      if (!others.has(address))
        assert.equal(await send('eth_getBalance', address, at), last, `${address} at ${at}`)
      compared++
    }
  }
  assert.ok(compared > 50, `${compared} balances`)
})

test(
  'the traces of a block equal those of its transactions, and trace_filter finds them',
  needed,
  async () => {
    const traces = (await send('trace_block', quantity(HEAD))) as readonly Json[]
    const hashes = [...new Set(traces.map(({ transactionHash }) => transactionHash))]
    const single = await Promise.all(hashes.map((hash) => send('trace_transaction', hash)))
    assert.deepEqual(single.flat(), traces)
    const [first] = traces as readonly { readonly action: Json }[]
    const from = first?.action['from']
    const found = await send('trace_filter', { fromBlock: quantity(HEAD), fromAddress: [from] })
    assert.deepEqual(
      found,
      traces.filter(({ action }) => (action as Json)['from'] === from),
    )
    assert.deepEqual(await send('trace_get', hashes[0], ['0x0']), traces[0])
  },
)

test('calls that are traced together see the effects of the preceding calls', needed, async () => {
  const from = `0x${'7'.repeat(40)}`
  const to = `0x${'8'.repeat(40)}`
  const traces = (await send('trace_block', quantity(HEAD))) as readonly { readonly action: Json }[]
  const sender = traces[0]?.action['from']
  const calls = [
    [{ from: sender, to: from, value: '0x5' }, ['trace', 'stateDiff']],
    [{ from, to, value: '0x3' }, ['stateDiff']],
  ]
  const [first, second] = (await send('trace_callMany', calls, 'latest')) as readonly Replayed[]
  assert.equal(first?.trace.length, 1)
  assert.deepEqual(second?.stateDiff[from]?.balance, { '*': { from: '0x5', to: '0x2' } })
  assert.deepEqual(second?.stateDiff[to]?.balance, { '*': { from: '0x0', to: '0x3' } })
})

test('the vmTrace of each transaction has the steps of its struct logs, on all forks', needed, async () => {
  const stepsOf = ({ ops }: VmTrace, depth: number): string[] =>
    ops.flatMap(({ pc, op, ex, sub }) => [
      `${depth} ${pc} ${op} ${ex.used}`,
      ...(sub ? stepsOf(sub, depth + 1) : []),
    ])
  let steps = 0
  for (let number = 3; number <= HEAD; number += 3) {
    const replayed = await send('trace_replayBlockTransactions', quantity(number), ['vmTrace'])
    for (const { transactionHash, vmTrace } of replayed as readonly Replayed[]) {
      const { structLogs } = (await send('debug_traceTransaction', transactionHash)) as { structLogs: Json[] }
      const expected = structLogs.map(({ depth, pc, op, gas }) => `${depth} ${pc} ${op} ${gas}`)
      steps += expected.length
      assert.deepEqual(stepsOf(vmTrace, 1), expected, transactionHash)
    }
  }
  assert.ok(steps > 1_000, `${steps} steps`)
})
