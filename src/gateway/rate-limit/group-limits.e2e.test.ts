/** The limits of API keys across whole gateways, in virtual time. The bounds are those of docs/reference/api-keys.md. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import type { ApiKey, ApiKeys, KeyPolicy } from '#cluster/control/client/api-keys.ts'
import { Accounts, hashApiKey } from '#gateway/auth/accounts.ts'
import { AdmittedRequest } from '#gateway/auth/caller.ts'
import { Guard } from '#gateway/auth/guard.ts'
import { LimitAuthority, SharedLimits } from '#gateway/auth/shared-limits.ts'
import { startGatewayWorker } from '#gateway/gateway.ts'
import { connectWorker, startGatewayMain } from '#gateway/main.ts'
import { createMemoryStore } from '#gateway/testing/memory-store.ts'
import { GROUP_SETTINGS, LIMITS, requestOf, rpc } from '#gateway/testing/harness.ts'
import { headAt, SECRET, startStubReplica } from '#gateway/testing/stub-replica.ts'
import { silent } from '#base/io/logger.ts'
import type { HttpRequest } from '#base/io/net/http.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { OriginList } from '#base/lib/origins.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import { createDirectory } from '#cluster/link/directory.ts'
import { createTestSocket } from '#ethereum/rpc/subscriptions/testing/test-socket.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { sized } from '#test/support/size.ts'
import { GATEWAY_DEFAULTS } from '#gateway/testing/defaults.ts'
import { GroupLimits, GroupUsage, REPORT_INTERVAL_MS } from './group-limits.ts'
import { Account } from './token-bucket.ts'
import { createUsage } from './usage.ts'

const KEY = 'a-key-of-some-length'
const SEEDS = sized(4, 40)
const STEP_MS = 50
/** The error: half a second of the rate, and what the gateways admit in the time that a report takes to reach them. */
const SLACK_SECONDS = 0.5
const SPREAD_SECONDS = 0.3
const RECOVERY_MS = 5_000
const UPGRADE = { method: 'GET', headers: { connection: 'upgrade', upgrade: 'websocket' } }
const SHAPES = ['even', 'skewed', 'one', 'moving'] as const

interface Terms {
  readonly rate: number
  readonly burst: number
}

test('a group admits the rate of a key once, within the stated error, however the load is spread', async () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const random = createPrng(seed)
    const terms = drawTerms(random)
    await using group = await openGroup(terms, random)
    const shape = SHAPES[seed % SHAPES.length] ?? 'even'
    const perStep = (terms.rate * (1.2 + 3 * random.unit()) * STEP_MS) / 1_000
    const steps = await group.load(10_000, shape, () => perStep + (random.chance(0.01) ? 4 * terms.burst : 0))
    assertWithinError(steps, terms, { gateways: group.gateways.length, label: `seed ${seed}` })
    assert.ok(sum(steps, 'admitted') >= terms.rate * 9.9, `seed ${seed}: the key gets its whole rate`)
  }
})

test('a caller within the rate is never rejected, through partitions, delays and restarts', async () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const random = createPrng(seed)
    const terms = drawTerms(random)
    await using group = await openGroup(terms, random)
    // Workers report an eighth of the burst late.
    const burst = group.gateways.some(({ workers }) => workers.length > 1) ? terms.burst * 0.85 : terms.burst
    let tokens = burst
    for (let round = 0; round < 10; round++) {
      const address = random.pick(group.gateways).address
      const fault = random.pick(['stall', 'cut', 'delay', 'restart', 'heal', 'heal'] as const)
      if (fault === 'restart') await group.restart(random.pick(group.gateways))
      else if (fault === 'delay') group.transport.delay(address, random.pick([0, 150, 400]))
      else for (const each of group.addresses()) group.transport[fault](each)
      const chance = random.pick([1, 0.2, 0.03])
      const steps = await group.load(random.between(300, 2_000), random.pick(SHAPES), () => {
        tokens = Math.min(burst, tokens + (terms.rate * STEP_MS) / 1_000)
        const units = random.chance(chance) ? Math.floor(tokens - 0.01) : 0
        tokens -= units
        return units
      })
      assert.equal(sum(steps, 'admitted'), sum(steps, 'sent'), `seed ${seed}, round ${round}: ${fault}`)
    }
  }
})

test('late, lost, repeated and reordered messages never reject a caller who uses exactly the rate and the burst', () => {
  for (let seed = 1; seed <= 50 * SEEDS; seed++) {
    const random = createPrng(seed)
    const terms = drawTerms(random)
    const account = new Account('shop', terms, { usage: createUsage() })
    const time = createVirtualClock()
    const drawClock = (offsetMs = random.between(0, 1e6)) => ({
      ...time,
      nowMs: () => time.nowMs() + offsetMs,
    })
    const usage = new GroupUsage('coordinator', drawClock())
    const gateways = ['a', 'b', 'c'].map((id) => {
      const clock = drawClock()
      return { id, clock, limits: new GroupLimits(id, clock) }
    })
    const delayMsMax = random.pick([0, 200, 700, 3_000])
    const inTransit = new Map<number, (() => void)[]>()
    let stalledUntilMs = 0
    const transmit = (deliver: () => void): void => {
      for (let copies = random.pick([0, 1, 1, 1, 1, 2]); copies > 0; copies--) {
        const delayMs = random.chance(0.5) ? 0 : random.between(0, delayMsMax / STEP_MS) * STEP_MS
        const atMs = Math.max(time.nowMs() + STEP_MS + delayMs, stalledUntilMs)
        inTransit.set(atMs, [...(inTransit.get(atMs) ?? []), deliver])
      }
    }
    for (let tokens = terms.burst, isSending = false; time.nowMs() < 20_000; time.pause(STEP_MS)) {
      for (const deliver of inTransit.get(time.nowMs()) ?? []) deliver()
      if (random.chance(0.02)) stalledUntilMs = time.nowMs() + random.between(5, 40) * STEP_MS
      usage.sweep()
      for (const { id, limits } of time.nowMs() % REPORT_INTERVAL_MS === 0 ? gateways : []) {
        const report = limits.report()
        transmit(() => {
          const reply = usage.receive(id, report)
          if (reply !== undefined) transmit(() => limits.receive(reply))
        })
      }
      tokens = Math.min(terms.burst, tokens + (terms.rate * STEP_MS) / 1_000)
      if (random.chance(isSending ? 0.2 : 0.05)) isSending = !isSending
      if (!isSending) continue
      const { limits, clock } = random.pick(gateways)
      assert.ok(limits.waitMs(account, tokens, clock.nowMs()) < 1e-6, `seed ${seed} at ${time.nowMs()} ms`)
      limits.spend(account, tokens)
      tokens = 0
    }
  }
})

test('gateways that are cut off enforce the rate each on its own, and together again once they have reconnected', async () => {
  const terms = { rate: 100, burst: 100 }
  await using group = await openGroup(terms, createPrng(1), [1, 1, 2])
  const flood = (ms: number) => group.load(ms, 'even', () => 25)
  const assertRecovers = async (label: string): Promise<void> => {
    await flood(RECOVERY_MS)
    const steps = await flood(4_000)
    assertWithinError(steps, terms, { gateways: 3, label })
    assert.ok(sum(steps, 'admitted') >= 3 * terms.rate, label)
  }
  for (const address of group.addresses()) group.transport.partition(address)
  const apart = sum(await flood(3_000), 'admitted')
  assert.ok(apart > 2 * 3 * terms.rate && apart <= 3 * (terms.burst + 3 * terms.rate), `${apart} units`)
  for (const address of group.addresses()) group.transport.heal(address)
  await assertRecovers('after a partition')
  await group.restart(group.coordinator())
  await assertRecovers('after a restart of the coordinator')
})

test('a debt follows a key and an anonymous address to every gateway, also to a new one, until the rate changes', async () => {
  await using group = await openGroup({ rate: 1, burst: 5 }, createPrng(1), [1, 2])
  const callers = [{ target: `/${KEY}` }, { remote: '192.0.2.7' }]
  const statuses = (more: Partial<HttpRequest>) => Promise.all(group.gateways.map((one) => one.post(1, more)))
  for (const caller of callers) assert.equal(await group.gateways[1]?.post(100, caller), 200)
  await group.clock.advance(SPREAD_SECONDS * 1_000)
  for (const caller of callers) assert.deepEqual(await statuses(caller), [429, 429])
  group.add(1)
  await group.clock.advance(1_000)
  for (const caller of callers) assert.deepEqual(await statuses(caller), [429, 429, 429])
  assert.deepEqual(await statuses({ remote: '192.0.2.8' }), [200, 200, 200])
  for (const gateway of group.gateways) gateway.setKeys(keysOf({ rate: 1_000 }))
  await group.clock.advance(200)
  assert.deepEqual(await statuses({ target: `/${KEY}` }), [200, 200, 200])
})

test('a flood of addresses and thousands of keys neither break the group nor hide a key that exceeds its rate', async () => {
  await using group = await openGroup({ rate: 1, burst: 5 }, createPrng(1), [1, 1])
  const others = Array.from({ length: 2_000 }, (_, i) => `${i}`.padStart(64, 'k'))
  const table = new Map<string, ApiKey>([
    ...others.map((key) => [key, { rate: 1, digest: hashApiKey(key) }] as const),
    ...keysOf({ rate: 1, burst: 5 }),
  ])
  for (const gateway of group.gateways) gateway.setKeys(table)
  const [first, second] = group.gateways.toSorted((one) => (one === group.coordinator() ? 1 : -1))
  for (const gateway of group.gateways)
    for (const [i, key] of others.entries()) {
      void gateway.post(1, { target: `/${key}` })
      void gateway.post(8, { remote: `10.0.${i >> 8}.${i & 255}` })
    }
  assert.equal(await first?.post(7, { target: `/${KEY}` }), 200)
  await group.clock.advance(SPREAD_SECONDS * 1_000)
  assert.equal(await second?.post(1, { target: `/${KEY}` }), 429)
})

test("a key's WebSockets count at all gateways, until they close or their gateway is lost", async () => {
  await using group = await openGroup({ sockets: 3 }, createPrng(1), [1, 2])
  const [single, several] = group.gateways as [Gateway, Gateway]
  const spread = () => group.clock.advance(SPREAD_SECONDS * 1_000)
  const [first] = [await single.connect(), await single.connect()]
  await spread()
  const third = await several.connect()
  assert.deepEqual([third !== undefined, await several.connect()], [true, undefined])
  await spread()
  assert.equal(await single.connect(), undefined)
  third?.disconnect()
  assert.ok(await several.connect(), 'a gateway counts its own WebSockets at once')
  first?.disconnect()
  await spread()
  assert.ok(await several.connect())
  assert.equal(await several.connect(), undefined)
  for (const address of group.addresses()) group.transport.partition(address)
  await group.clock.advance(1_000 + SPREAD_SECONDS * 1_000)
  assert.ok(await several.connect())
  assert.equal(await several.connect(), undefined)
})

interface Step {
  readonly sent: number
  readonly admitted: number
}

function sum(steps: readonly Step[], field: keyof Step): number {
  return steps.reduce((total, step) => total + step[field], 0)
}

/** Checks every period that ends with an admission, which implies the bound for the others. */
function assertWithinError(
  steps: readonly Step[],
  { rate, burst }: Terms,
  { gateways, label }: { readonly gateways: number; readonly label: string },
): void {
  for (let end = 0; end < steps.length; end++) {
    if (steps[end]?.admitted === 0) continue
    const recent = steps.slice(Math.max(0, end - (SPREAD_SECONDS * 1_000) / STEP_MS), end + 1)
    const unknown = Math.min(sum(recent, 'sent'), gateways * (burst + rate * SPREAD_SECONDS))
    let admitted = 0
    for (let start = end; start >= 0; start--) {
      admitted += steps[start]?.admitted ?? 0
      const seconds = ((end - start) * STEP_MS) / 1_000
      const allowed = burst + rate * (seconds + SLACK_SECONDS) + unknown
      if (admitted > allowed)
        assert.fail(`${label}: ${admitted} units in ${seconds} s, of ${allowed} allowed`)
    }
  }
}

function drawTerms(random: Prng): Terms {
  const rate = random.between(40, 200)
  return { rate, burst: Math.ceil(rate * random.pick([0.5, 1, 2])) }
}

function keysOf(terms: KeyPolicy): ApiKeys {
  return new Map<string, ApiKey>([
    ['shop', { ...terms, digest: hashApiKey(KEY) }],
    ['anonymous', terms],
  ])
}

type Network = Awaited<ReturnType<typeof openNetwork>>
type Gateway = ReturnType<typeof openGateway>
type TestSocket = ReturnType<typeof createTestSocket>

async function openNetwork(terms: KeyPolicy, random: Prng) {
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  await startStubReplica({ address: 'r:1', at: headAt(5) }, { clock, transport })
  return { clock, transport, random, store: createMemoryStore(), keys: keysOf(terms), admitted: { units: 0 } }
}

/** @param sizes the number of workers of each gateway */
async function openGroup(terms: KeyPolicy, random: Prng, sizes?: readonly number[]) {
  const network = await openNetwork(terms, random)
  const { clock, transport, admitted } = network
  const gateways: Gateway[] = []
  const add = (size: number) => gateways.push(openGateway(`g${gateways.length}`, size, network))
  const addresses = () => gateways.map(({ address }) => address)
  for (const size of sizes ?? Array.from({ length: random.between(2, 4) }, () => random.pick([1, 1, 2])))
    add(size)
  if (sizes === undefined) for (const address of addresses()) transport.delay(address, random.between(0, 25))
  await clock.advance(3_000)
  const stop = async (some: readonly Gateway[]): Promise<void> => {
    let isClosed = false
    void Promise.all(some.map(({ scope }) => scope.close())).then(() => (isClosed = true))
    while (!isClosed) await clock.advance(STEP_MS)
  }
  const choose = (shape: (typeof SHAPES)[number]): Gateway | undefined => {
    if (shape === 'moving') return gateways[Math.floor(clock.nowMs() / 700) % gateways.length]
    return shape === 'one' || (shape === 'skewed' && random.chance(0.8))
      ? gateways.at(-1)
      : random.pick(gateways)
  }
  return {
    ...network,
    gateways,
    add,
    addresses,
    coordinator: () => gateways.find(({ isCoordinator }) => isCoordinator()) ?? assert.fail('no coordinator'),
    async restart(gateway: Gateway): Promise<void> {
      await stop([gateway])
      gateways[gateways.indexOf(gateway)] = openGateway(gateway.id, gateway.workers.length, network)
    },
    /** Sends the units of each step as single calls and batches, over HTTP and WebSockets. */
    async load(ms: number, shape: (typeof SHAPES)[number], unitsOfStep: () => number): Promise<Step[]> {
      const steps: Step[] = []
      for (let atMs = 0; atMs < ms; atMs += STEP_MS) {
        const sent = Math.ceil(unitsOfStep())
        const before = admitted.units
        for (let left = sent, calls = 0; left > 0; left -= calls) {
          calls = Math.min(left, random.pick([1, 1, 5]))
          choose(shape)?.send(calls)
        }
        await clock.advance(STEP_MS)
        steps.push({ sent, admitted: admitted.units - before })
      }
      return steps
    },
    [Symbol.asyncDispose]: () => stop(gateways),
  }
}

/** Starts the workers of a gateway. Their guards count what they admit, and pass nothing on. */
function openGateway(id: string, size: number, network: Network) {
  const { clock, transport, random, admitted } = network
  const scope = openScope(id)
  const tables = Array.from({ length: size + 1 }, () => new Accounts())
  const setKeys = (keys: ApiKeys): void => tables.forEach((accounts) => accounts.set(keys))
  setKeys(network.keys)
  const authority = new LimitAuthority(size, { accounts: tables[size] as Accounts, clock })
  const count = (body: Uint8Array): void =>
    void (admitted.units += body.filter((byte) => byte === 0x7b).length)

  // Each gateway has a clock of its own origin.
  const address = `${id}:1`
  const offsetMs = random.between(-1e6, 1e6)
  const ownClock = { ...clock, nowMs: () => clock.nowMs() + 1e6 + offsetMs }
  const settings = { ...GATEWAY_DEFAULTS, id, secret: SECRET, ...LIMITS }
  const deps = {
    clock: ownClock,
    transport,
    directory: createDirectory({ replica: ['r:1'], master: [] }),
    random: createPrng(random.unit()),
    log: silent,
    meter: createMeterRegistry(),
  }
  const sharing = { settings: { ...GROUP_SETTINGS, listen: address }, control: network.store }
  const main = startGatewayMain(settings, { ...deps, sharing }, scope)

  const workers = tables.slice(0, size).map((accounts, index) => {
    const gateway = startGatewayWorker(settings, { ...deps, main: connectWorker(main) }, scope)
    const groupLimits = new GroupLimits(id, ownClock)
    gateway.shareLimits(groupLimits)
    const sharedLimits = new SharedLimits({
      clock: ownClock,
      claim: async (claim) => authority.claim(index, claim),
      report: (spending) => authority.report(index, spending),
    })
    scope.spawn('report to the main thread', async (signal) => {
      for (; ; await clock.sleep(250, signal))
        for (const spending of sharedLimits.takeSpending()) authority.report(index, spending)
    })
    const guard = new Guard(
      { costs: new Map(), trustedProxies: [], pages: 'public', origins: new OriginList(['*']) },
      {
        accounts,
        groupLimits,
        sharedLimits: size === 1 ? undefined : sharedLimits,
        audit: undefined,
        clock: ownClock,
        random,
        metrics: gateway.metrics,
      },
    )
    return { gateway, ...callersOf(guard, { gateway, accounts, count }) }
  })
  let turn = 0
  const next = () => workers[turn++ % size] as (typeof workers)[number]
  return {
    id,
    address,
    scope,
    workers,
    setKeys,
    isCoordinator: () => workers.some(({ gateway }) => gateway.status().group?.isCoordinator),
    connect: () => next().connect(),
    async post(calls: number, more: Partial<HttpRequest>): Promise<number> {
      return (await next().post(calls, more)).status
    },
    send(calls: number): void {
      if (random.chance(0.5)) random.pick(workers).message(calls)
      else void random.pick(workers).post(calls, { target: `/${KEY}` })
    },
  }
}

interface CallerDeps {
  readonly gateway: ReturnType<typeof startGatewayWorker>
  readonly accounts: Accounts
  readonly count: (body: Uint8Array) => void
}

function callersOf(guard: Guard, { gateway, accounts, count }: CallerDeps) {
  const batchOf = (calls: number) => Array(calls).fill(rpc('eth_chainId'))
  const open = (request: HttpRequest): TestSocket => {
    const socket = createTestSocket()
    const [guarded] = guard.socket(request, socket, gateway.sockets)
    guarded.onMessage(count)
    guarded.onLost(() => {})
    return socket
  }
  const handle = guard.handler(({ body }) => {
    count(body)
    return { status: 200, headers: {}, body: '' }
  })
  let kept: TestSocket | undefined
  return {
    post: (calls: number, more: Partial<HttpRequest>) => handle(requestOf(batchOf(calls), more)),
    async connect(): Promise<TestSocket | undefined> {
      let socket: TestSocket | undefined
      await guard.handler((request) => {
        socket = open(request)
        return { status: 101, headers: {}, body: '' }
      })(requestOf('', { ...UPGRADE, target: `/${KEY}` }))
      return socket
    },
    /** Uses a WebSocket whose opening is not charged, so that only calls count. */
    message(calls: number): void {
      const caller = { address: '192.0.2.1', account: accounts.findByKey(KEY), path: '/' }
      kept ??= open(new AdmittedRequest(requestOf(''), caller, undefined))
      kept.emitMessage(batchOf(calls))
    },
  }
}
