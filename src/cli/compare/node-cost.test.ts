import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import test from 'node:test'
import { type NodeCost, nodeCostOf, watchNode } from './node-cost.ts'

const REPLAY = { requests: 10_000, rate: 1_000, forwardedShare: 0 }
const PERIODS = {
  process: 'geth',
  busy: { cpuSeconds: 12, seconds: 10 },
  idle: { cpuSeconds: 1, seconds: 5 },
}

const outcomeOf = (cost: NodeCost): number | string => (cost.kind === 'measured' ? cost.cores : cost.reason)

test("nodeCostOf leaves out the node's other work, and the calls that it has served twice", () => {
  assert.equal(outcomeOf(nodeCostOf(REPLAY, PERIODS)), 1)
  assert.equal(outcomeOf(nodeCostOf({ ...REPLAY, forwardedShare: 0.25 }, PERIODS)), 0.8)
})

test('nodeCostOf gives no figure that other load could have decided', () => {
  const cases = [
    [{ ...REPLAY, forwardedShare: 0.5 }, PERIODS, /same traffic/],
    [REPLAY, { ...PERIODS, idle: { cpuSeconds: 4, seconds: 5 } }, /other work/],
    [REPLAY, { ...PERIODS, busy: { cpuSeconds: 0.5, seconds: 0.1 } }, /more requests/],
  ] as const
  for (const [replay, periods, reason] of cases)
    assert.match(String(outcomeOf(nodeCostOf(replay, periods))), reason)
})

test('watchNode does not take a proxy for the node', { skip: process.platform !== 'linux' }, async () => {
  const proxy = createServer().listen(0, '127.0.0.1')
  await once(proxy, 'listening')
  const url = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`

  const cost = await watchNode(url)(REPLAY)
  await proxy[Symbol.asyncDispose]()
  assert.match(String(outcomeOf(cost)), /may be a proxy/)
  assert.match(String(outcomeOf(await watchNode(url)(REPLAY))), /on the node's machine/)
})
