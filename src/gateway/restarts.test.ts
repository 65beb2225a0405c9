/** What a caller sees when the only available node, or its master, restarts. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { keccak256 } from 'viem'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { openHarness, rpc, type StubHandler } from './testing/harness.ts'
import type { StubMaster } from './testing/stub-master.ts'

type Stage = Awaited<ReturnType<typeof openHarness>>

const wallet = new Wallet('sender')
const RAW = await wallet.sign({ to: wallet.address })
const HASH = keccak256(RAW)
const DOWN_MS = 2_000

/** A call of each kind that needs a node, with the node's result. */
const CALLS: readonly (readonly [method: string, params: readonly unknown[], result: unknown])[] = [
  ['eth_sendRawTransaction', [RAW], HASH],
  ['eth_sendRawTransactionConditional', [RAW, {}], HASH],
  ['eth_getTransactionCount', [wallet.address, 'pending'], '0x7'],
  ['eth_getBalance', [wallet.address, '0x1'], '0x9'],
  ['eth_getTransactionByHash', [HASH], { hash: HASH, blockHash: null }],
  ['txpool_status', [], { pending: '0x1', queued: '0x0' }],
]

/** Makes the first master unavailable, and returns the function that brings it back. */
type Restart = (stage: Stage) => () => void

const restartNode: Restart = ({ masters }) => {
  setClient(masters[0], { state: 'unreachable' })
  return () => setClient(masters[0], { state: 'connected' })
}

const restartMaster: Restart = ({ transport }) => {
  transport.cut('m0:1')
  return () => transport.heal('m0:1')
}

const open = (...masters: StubHandler[]) =>
  openHarness({ replicas: [{ respond: () => undefined }], masters, timeoutMs: 30_000 })

function setClient(master: StubMaster | undefined, change: Partial<StubMaster['client']>): void {
  assert(master !== undefined)
  master.client = { ...master.client, ...change }
  master.changed()
}

/** Makes the first `times` calls that reach the node coincide with a restart. Later ones go to `respond`. */
function interrupt(stage: Stage, restart: Restart, respond: StubHandler, times = 1): void {
  const [master] = stage.masters as [StubMaster]
  master.respond = (method, params) => {
    if (times-- <= 0) return respond(method, params)
    // The master notices that the connection is lost only after the call has failed.
    stage.clock.after(10, () => stage.clock.after(DOWN_MS, restart(stage)))
    return restart === restartNode ? undefined : new Promise(() => {})
  }
}

for (const [what, restart] of Object.entries({ node: restartNode, master: restartMaster })) {
  test(`a call that is in flight when the ${what} restarts waits for it`, async () => {
    for (const [method, params, result] of CALLS) {
      await using stage = await open(() => undefined)
      interrupt(stage, restart, () => ({ result }))
      const { json, ms } = await stage.post(rpc(method, params))
      assert.deepEqual(json.result ?? json.error, result, method)
      assert(ms >= DOWN_MS, method)
    }
  })

  test(`a rejection is not final if the transaction may have been sent before the ${what} restarted`, async () => {
    for (const [message, expected] of [
      ['txpool is full', /try again/],
      ['nonce too low', /nonce too low/],
      ['already known', new RegExp(HASH)],
    ] as const) {
      await using stage = await open(() => undefined)
      interrupt(stage, restart, (method) =>
        method === 'eth_sendRawTransaction' ? { error: { code: -32000, message } } : { result: null },
      )
      const { json } = await stage.post(rpc('eth_sendRawTransaction', [RAW]))
      assert.match(json.result ?? json.error.message, expected)
    }
  })
}

test('a call that goes down with the node twice is not sent a third time', async () => {
  for (const [method, params, result] of CALLS) {
    await using stage = await open(() => undefined)
    interrupt(stage, restartNode, () => ({ result }), 2)
    const { json } = await stage.post(rpc(method, params))
    assert.notEqual(json.error, undefined, method)
    assert.equal(stage.masters[0]?.received.length, 2, method)
  }
})

test('a method that the operator has named is not sent again, because it may have side effects', async () => {
  for (const restart of [restartNode, restartMaster]) {
    await using stage = await openHarness({
      replicas: [{ respond: () => undefined }],
      masters: [() => undefined],
      forwardMethods: ['eth_sendBundle'],
      timeoutMs: 30_000,
    })
    interrupt(stage, restart, () => ({ result: HASH }))
    const { json } = await stage.post(rpc('eth_sendBundle', [{}]))
    assert.equal(json.error?.code, -32002)
    assert.equal(stage.masters[0]?.received.length, 1)
  }
})

test('a call that a running node has failed is not sent to it again', async () => {
  for (const [method, params] of CALLS) {
    await using stage = await open(() => undefined)
    const { json, ms } = await stage.post(rpc(method, params))
    assert.notEqual(json.error, undefined, method)
    assert.equal(stage.masters[0]?.received.length, 1, method)
    assert(ms < 1_000, method)
  }
})

test('a read of pending waits for a node that is a block behind when the one at the head stops', async () => {
  for (const [method, params, result] of CALLS.filter(([name]) => /Count|txpool/.test(name)))
    for (const [lagMs, expected] of [
      [DOWN_MS, result],
      [20_000, -32005],
    ] as const) {
      await using stage = await open(
        () => undefined,
        () => ({ result }),
      )
      const [stopped, lagging] = stage.masters
      const head = Number(stage.gateway.status().head?.number)
      setClient(stopped, { state: 'unreachable' })
      setClient(lagging, { number: head - 1 })
      stage.clock.after(lagMs, () => setClient(lagging, { number: head }))
      await stage.clock.advance(10)
      const { json, ms } = await stage.post(rpc(method, params))
      assert.deepEqual(json.result ?? json.error.code, expected, method)
      assert(ms >= DOWN_MS - 10 && ms < 6_000, `${method} took ${ms} ms`)
    }
})
