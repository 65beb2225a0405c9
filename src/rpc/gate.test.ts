import assert from 'node:assert/strict'
import test from 'node:test'
import fc from 'fast-check'
import { createGate, type GateReason } from './gate.ts'
import { rpcLimits } from './limits.ts'

const MIB = 1_024 * 1_024

function gate(callerRequestsMax: number) {
  const refused: GateReason[] = []
  let short = false
  const made = createGate(
    { callerRequestsMax, bodyBytesMax: 5 * MIB },
    { isShort: () => short, onRejected: (reason) => refused.push(reason) },
  )
  const head = (remote: string, method: string, length: number | undefined) => ({
    method,
    remote,
    headers: length === undefined ? {} : { 'content-length': String(length) },
  })
  const inside: ReturnType<typeof head>[] = []
  const enter = (remote: string, method = 'POST', length: number | undefined = 100) => {
    const entering = head(remote, method, length)
    const refused = made.enter(entering)
    if (refused === undefined) inside.push(entering)
    return refused
  }
  const leave = (remote: string, method = 'POST') => {
    const at = inside.findIndex((each) => each.remote === remote && each.method === method)
    const [leaving] = inside.splice(at, 1)
    if (leaving !== undefined) made.left(leaving)
  }
  return { enter, leave, onRejected: refused, setShort: (is: boolean) => (short = is) }
}

test('the gate limits in-flight requests per caller without affecting other callers', () => {
  const { enter, leave, onRejected: refused } = gate(2)
  assert.equal(enter('192.0.2.1'), undefined)
  assert.equal(enter('192.0.2.1'), undefined)
  const response = enter('192.0.2.1')
  assert.equal(response?.status, 503)
  assert.equal(response?.headers['retry-after'], '1')
  assert.deepEqual(JSON.parse(String(response?.body)), {
    jsonrpc: '2.0',
    id: null,
    error: { code: -32005, message: 'too many requests from this caller (max 2), try again' },
  })
  assert.equal(enter('192.0.2.2'), undefined)
  leave('192.0.2.1')
  assert.equal(enter('192.0.2.1'), undefined)
  assert.deepEqual(refused, ['caller_limit'])
})

test('the gate admits only operator endpoints under memory pressure', () => {
  const { enter, leave, onRejected: refused, setShort } = gate(1)
  setShort(true)
  assert.equal(enter('192.0.2.1')?.status, 503)
  assert.equal(enter('192.0.2.1', 'GET'), undefined)
  leave('192.0.2.1', 'GET')
  setShort(false)
  assert.equal(enter('192.0.2.1'), undefined)
  assert.deepEqual(refused, ['memory'])
})

test('the gate admits a caller exactly while it is below its limit, in any order of requests', () => {
  const steps = fc.array(fc.record({ remote: fc.constantFrom('a', 'b', 'c'), come: fc.boolean() }))
  fc.assert(
    fc.property(steps, fc.integer({ min: 1, max: 3 }), (all, max) => {
      const { enter, leave } = gate(max)
      const counts: Record<string, number> = {}
      for (const { remote, come } of all) {
        const count = counts[remote] ?? 0
        if (come) {
          assert.equal(enter(remote) === undefined, count < max)
          counts[remote] = Math.min(max, count + 1)
        } else if (count > 0) {
          leave(remote)
          counts[remote] = count - 1
        }
      }
    }),
  )
})

test('the gate distinguishes callers behind a trusted proxy', () => {
  const made = createGate(
    { callerRequestsMax: 1, bodyBytesMax: MIB, trustedProxies: ['10.0.0.0/8'] },
    { isShort: () => false, onRejected: () => {} },
  )
  const enter = (user: string) =>
    made.enter({ method: 'POST', remote: '10.0.0.1', headers: { 'x-forwarded-for': user } })
  assert.equal(enter('192.0.2.1'), undefined)
  assert.equal(enter('192.0.2.2'), undefined)
  assert.equal(enter('192.0.2.2')?.status, 503)
  assert.throws(
    () => createGate({ callerRequestsMax: 1, bodyBytesMax: 1, trustedProxies: ['nginx'] }, never),
    /--trusted-proxies is "nginx"/,
  )
})
const never = { isShort: () => false, onRejected: () => {} }

test('the gate limits large bodies in total and per caller, and always admits small ones', () => {
  const { enter, leave, onRejected: refused } = gate(100)
  const large = 4 * MIB
  for (const client of ['a', 'b', 'c', 'd']) {
    for (let i = 0; i < 4; i++) assert.equal(enter(client, 'POST', large), undefined)
    assert.equal(enter(client, 'POST', large)?.status, 503)
  }
  assert.match(String(enter('e', 'POST', large)?.body), /-32005.*too many large requests, try again/)
  assert.equal(enter('e', 'POST', 60_000), undefined)
  assert.equal(enter('a', 'POST', 60_000), undefined)
  leave('a')
  assert.equal(enter('e', 'POST', large), undefined)
  assert.ok(refused.every((reason) => reason === 'body_limit'))
})

test('the gate counts the received bytes of a body without Content-Length', () => {
  const made = createGate(
    { callerRequestsMax: 100, bodyBytesMax: 5 * MIB },
    { isShort: () => false, onRejected: () => {} },
  )
  const heads = Array.from({ length: 100 }, () => ({ method: 'POST', remote: 'a', headers: {} }))
  const grow = (bodyBytes: number): number =>
    heads.filter((head) => made.grown(head, bodyBytes) === undefined).length
  for (const head of heads) assert.equal(made.enter(head), undefined)
  assert.equal(grow(60_000), 100)
  assert.equal(grow(4 * MIB), 4)
  const more = { method: 'POST', remote: 'b', headers: {} }
  assert.equal(made.enter(more), undefined)
  assert.equal(made.grown(more, 5 * MIB), undefined, 'another caller has its own quota')
  for (const head of heads) made.left(head)
  const page = { ...more, method: 'GET' }
  assert.equal(made.enter(page) ?? made.grown(page, 5 * MIB), undefined, 'what is not counted does not stay')
  made.left(page)
  for (const head of heads) made.enter(head)
  assert.equal(grow(4 * MIB), 4)
})

test('the gate limits subscriptions per caller and in total', () => {
  const { messagesOf } = createGate(
    { callerRequestsMax: 1, bodyBytesMax: MIB },
    { isShort: () => false, onRejected() {} },
  )
  const open = (n: number) => messagesOf({ method: 'GET', headers: {}, remote: `192.0.2.${n}` })
  const most = rpcLimits.callerSubscriptionsBytesMax.value - 512
  const first = open(1)
  assert.equal(first.subscribe(most), undefined)
  assert.equal(open(1).subscribe(0)?.code, -32005)
  first.ended(most)
  const clients = rpcLimits.subscriptionsBytesMax.value / rpcLimits.callerSubscriptionsBytesMax.value
  for (let n = 1; n <= clients; n++) assert.equal(open(n).subscribe(most), undefined)
  assert.equal(open(clients + 1).subscribe(0)?.code, -32005)
  open(2).ended(most)
  assert.equal(open(clients + 1).subscribe(most), undefined)
})
