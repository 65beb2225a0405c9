import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { createGate } from './gate.ts'
import { FIXED_BUDGET } from '#base/io/memory-budget.ts'

const MIB = 1_024 * 1_024
const TIMEOUT_MS = 1_000

function rig(callerRequestsMax: number, trustedProxies: readonly string[] = []) {
  const clock = createVirtualClock()
  const waits: string[] = []
  const memory = { isLowOnMemory: false }
  const gate = createGate(
    { callerRequestsMax, bodyBytesMax: 5 * MIB, requestTimeMaxMs: TIMEOUT_MS, trustedProxies },
    { clock, isLowOnMemory: () => memory.isLowOnMemory, onWait: (reason) => waits.push(reason) },
  )
  /** Sends a request, whose `state` becomes the time that it has waited or the response that rejects it. */
  const enter = (remote: string, headers: Record<string, string> = {}, method = 'POST') => {
    const head = { method, remote, headers }
    const follow = (wait: ReturnType<typeof gate.enter>): void => {
      if (wait === undefined) return
      request.state = 'waits'
      void wait.then((result) => {
        request.state = typeof result === 'number' ? result : `${result.status} ${result.body}`
      })
    }
    const request = {
      state: 0 as number | string,
      leave: () => gate.left(head),
      arrive: (body: unknown) => gate.arrived(head, utf8(JSON.stringify(body))),
      grow: (bytes: number) => follow(gate.grown(head, bytes)),
    }
    follow(gate.enter(head))
    return request
  }
  const states = async (...requests: { readonly state: number | string }[]) => {
    await clock.advance(0)
    return requests.map(({ state }) => state)
  }
  return { gate, clock, enter, states, waits, memory }
}

const sized = (bytes: number) => ({ 'content-length': String(bytes) })

test("a request over its caller's limit waits for a slot, and other callers do not", async () => {
  const { clock, enter, states, waits } = rig(2)
  const first = enter('a')
  const second = enter('a')
  const third = enter('a')
  const other = enter('b')
  assert.deepEqual(await states(first, second, third, other), [0, 0, 'waits', 0])
  await clock.advance(300)
  first.leave()
  assert.deepEqual([await states(third), waits], [[300], ['caller_limit']])
})

test('after the timeout every body goes to the handler, but large ones only a few at a time', async () => {
  const { clock, enter, states } = rig(1)
  const first = enter('a')
  const small = enter('a')
  const chunked = enter('a')
  const large = Array.from({ length: 4 }, () => enter('a', sized(5 * MIB)))
  await clock.advance(TIMEOUT_MS)
  assert.deepEqual(await states(small, ...large), [TIMEOUT_MS, TIMEOUT_MS, TIMEOUT_MS, 'waits', 'waits'])
  large[0]?.leave()
  chunked.grow(MIB)
  await clock.advance(5_000)
  const unread = '200 {"jsonrpc":"2.0","id":null,"error":{"code":-32002,"message":"request timed out"}}'
  assert.deepEqual(await states(...large.slice(2), chunked), [TIMEOUT_MS, unread, unread])
  for (const request of [first, small, chunked, ...large.slice(1)]) request.leave()
  assert.deepEqual(await states(enter('a'), enter('a')), [0, 'waits'])
})

test("only light reads and transactions overtake their caller's backlog, and only on their spare slots", async () => {
  const { enter, states } = rig(8)
  const slow = Array.from({ length: 8 }, () => enter('a'))
  const send = (...methods: string[]) => {
    const request = enter('a')
    request.arrive(methods.map((method, id) => ({ jsonrpc: '2.0', id, method })))
    return request
  }
  const others = ['eth_call', 'eth_getLogs', 'eth_sendRawTransaction', 'unknown'].map((method) =>
    send('eth_chainId', method),
  )
  const light = send('eth_blockNumber', 'eth_getBalance')
  const second = send('eth_getBalance')
  assert.deepEqual(await states(light, second, ...others), [0, 'waits', 'waits', 'waits', 'waits', 'waits'])
  light.leave()
  const third = send('eth_getBalance')
  assert.deepEqual(await states(third, ...others.slice(0, 1)), [0, 'waits'])
  const transactions = [send('eth_sendRawTransaction'), send('eth_sendRawTransaction')]
  assert.deepEqual(await states(...transactions), [0, 'waits'])
  for (const request of [...slow, ...others, second, third, ...transactions]) request.leave()
  const next = await states(...Array.from({ length: 9 }, () => enter('a')))
  assert.equal(next.indexOf('waits'), 8)
})

test('under memory pressure only operator endpoints pass, and calls wait until it ends or they time out', async () => {
  const { clock, enter, states, memory } = rig(9)
  memory.isLowOnMemory = true
  const early = [enter('a'), enter('a')]
  await clock.advance(TIMEOUT_MS / 2)
  const late = enter('b')
  const page = enter('a', {}, 'GET')
  await clock.advance(TIMEOUT_MS / 2)
  assert.deepEqual(await states(...early, late, page), [TIMEOUT_MS, TIMEOUT_MS, 'waits', 0])
  memory.isLowOnMemory = false
  await clock.advance(100)
  assert.deepEqual(await states(late), [TIMEOUT_MS / 2 + 100])
})

test('the gate admits as many requests of a caller as its limit allows, in any order of arrivals and disconnects', async () => {
  const step = {
    remote: fc.constantFrom('a', 'b'),
    length: fc.constantFrom(1, MIB),
    leaver: fc.option(fc.nat(), { freq: 2 }),
  }
  await fc.assert(
    fc.property(fc.array(fc.record(step)), fc.integer({ min: 1, max: 3 }), async (steps, max) => {
      const { enter, states } = rig(max)
      const open: Record<string, ReturnType<typeof enter>[]> = {}
      for (const { remote, length, leaver } of steps) {
        const own = (open[remote] ??= [])
        if (leaver === null) own.push(enter(remote, sized(length)))
        else own.splice(leaver % own.length, 1)[0]?.leave()
        const admitted = (await states(...own)).filter((state) => state === 0)
        assert.equal(admitted.length, Math.min(max, own.length))
      }
    }),
    { numRuns: 50 },
  )
})

test('the gate distinguishes callers behind a trusted proxy', async () => {
  const { enter, states } = rig(1, ['10.0.0.0/8'])
  const requests = [1, 2, 2].map((user) => enter('10.0.0.1', { 'x-forwarded-for': `192.0.2.${user}` }))
  assert.deepEqual(await states(...requests), [0, 0, 'waits'])
  assert.throws(() => rig(1, ['nginx']), /--trusted-proxies is "nginx"/)
})

test('large bodies wait at the limits for one caller and for all, and small ones pass', async () => {
  const { enter, states } = rig(100)
  const large = sized(4 * MIB)
  const inside = []
  for (const caller of ['a', 'b', 'c', 'd']) {
    const own = Array.from({ length: 5 }, () => enter(caller, large))
    assert.deepEqual(await states(...own), [0, 0, 0, 0, 'waits'])
    inside.push(...own)
  }
  const newcomer = enter('e', large)
  assert.deepEqual(await states(newcomer, enter('e', sized(60_000)), enter('a', sized(60_000))), [
    'waits',
    0,
    0,
  ])
  inside[0]?.leave()
  assert.deepEqual(await states(newcomer), [0])
})

test('a body without Content-Length counts with the maximum size once it is large', async () => {
  const { enter, states } = rig(5)
  for (let round = 0; round < 2; round++) {
    const requests = Array.from({ length: 5 }, () => enter('a'))
    for (const request of requests) request.grow(60_000)
    assert.deepEqual(await states(...requests), [0, 0, 0, 0, 0])
    for (const bytes of [70_000, MIB]) for (const request of requests) request.grow(bytes)
    assert.deepEqual(await states(...requests), [0, 0, 0, 'waits', 'waits'])
    for (const request of requests) request.leave()
  }
})

test('the gate asks to retry a subscription only if other callers are in its way', () => {
  const { messagesOf } = rig(1).gate
  const open = (n: number) => messagesOf({ method: 'GET', headers: {}, remote: `192.0.2.${n}` })
  const half = FIXED_BUDGET.retainedBytesMax / 2 / 8
  assert.equal(open(1).subscribe(half), undefined)
  assert.equal(open(1).subscribe(half)?.code, -32000)
  assert.equal(open(2).subscribe(half)?.code, -32005)
  assert.equal(open(3).subscribe(100), undefined)
  open(1).ended(half)
  assert.equal(open(2).subscribe(half), undefined)
})

test('a subscription that is larger than the share of its caller gets a final error', () => {
  const messages = rig(1).gate.messagesOf({ method: 'GET', remote: 'a', headers: {} })
  assert.equal(messages.subscribe(FIXED_BUDGET.retainedBytesMax / 8)?.code, -32000)
})
