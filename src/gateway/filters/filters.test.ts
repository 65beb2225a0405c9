import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { HeadChange } from '#ethereum/chain/block/head-move.ts'
import { fromUtf8, type Hex, utf8 } from '#base/lib/bytes.ts'
import { createDirectory } from '#cluster/link/directory.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { bodyToBytes } from '#base/io/net/http.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock, type VirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { createFilterStore } from '#cluster/link/filter-store.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { createPendingSource } from '#master/pending/source.ts'
import { startStubMaster } from '#gateway/testing/stub-master.ts'
import type { WorkerDeps } from '#gateway/deps.ts'
import { type Gateway, startGateway } from '#gateway/gateway.ts'
import { TransactionTracker } from '#gateway/transactions/tracker.ts'
import type { FilterPeers } from './shared-filters.ts'
import { block, headAt, SECRET, type StubReplica, startStubReplica } from '#gateway/testing/stub-replica.ts'
import { GATEWAY_DEFAULTS } from '#gateway/testing/defaults.ts'

type Call = {
  readonly id: number
  readonly method: string
  readonly params: readonly [{ blockHash: string }]
}
type Response = {
  readonly result?: unknown
  readonly error?: { readonly code: number; readonly message: string }
}

/**
 * Starts gateways in front of three replicas, whose blocks have one log each, and a master whose node
 * announces transactions.
 */
async function rig({ masters = 1 } = {}) {
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  const addresses = ['replica-0:1', 'replica-1:1', 'replica-2:1']
  let head: BlockRef = block(105)
  let position = 5
  const links: { isStalled: boolean }[] = []
  const nodes: ((hash: Hex) => void)[] = []
  const masterAddresses = ['master:1', 'master:2'].slice(0, masters)
  const [master = assert.fail()] = await Promise.all(masterAddresses.map(startMaster))
  const announceNow = (n: number, at = 0): void => nodes[at]?.(`0x${(n * 16).toString(16).padStart(64, '0')}`)
  const announce = async (n: number, { at = 0, ms = 1_500 } = {}): Promise<void> => {
    announceNow(n, at)
    await clock.advance(ms)
  }
  const replicas: StubReplica[] = []
  for (const address of addresses) replicas.push(await startReplica(address))
  /** Moves the served head to `next`. */
  const move = async (
    next: BlockRef,
    change: Omit<HeadChange, 'added'> & { added?: BlockRef[] },
  ): Promise<void> => {
    position++
    for (const replica of replicas) {
      replica.moves.push({ position, change: { added: [next], ...change } })
      replica.apply(headAt(position, next))
    }
    head = next
    await clock.advance(150)
  }
  const grow = (): Promise<void> => move(block(head.number + 1), { join: head, removed: [] })
  return {
    addresses,
    replicas,
    startReplica,
    open,
    move,
    grow,
    announce,
    announceNow,
    master,
    links,
    clock,
    head: () => head,
  }

  async function startMaster(address: string, index: number) {
    const pending = createPendingSource(
      async (events) => {
        nodes[index] = events.onTransaction
        events.onSubscribed()
      },
      { clock, random: createPrng(address), metrics: createMasterMetrics(createMeterRegistry()) },
      (task) => void task(new AbortController().signal),
    )
    // The link to one gateway may be slower than that to another.
    const follow: typeof pending.follow = (reader, form) => {
      const link = { isStalled: false }
      links.push(link)
      return pending.follow(
        { onTransactions: (batch) => !link.isStalled && reader.onTransactions(batch) },
        form,
      )
    }
    const master = await startStubMaster(address, { transport, clock, pending: { follow } })
    master.respond = (method, [hash]) =>
      method === 'eth_getLogs'
        ? { error: { code: -32000, message: 'unknown block' } }
        : { result: { hash, blockHash: null, maxFeePerGas: '0x9' } }
    return master
  }
  async function startReplica(address: string): Promise<StubReplica> {
    const at = headAt(position, head)
    const replica = await startStubReplica(
      { address, at, forward: createFilterStore(clock) },
      { transport, clock },
    )
    replica.respond = async (body, { head: bound }) => {
      const calls = JSON.parse(fromUtf8(body)) as readonly Call[]
      const log = ({ params: [{ blockHash }] }: Call): string => `[{"block":"${blockHash}","removed":false}]`
      return {
        batch: true,
        block: bound.head,
        items: calls.map((call) => ({
          kind: 'responded',
          json: `{"jsonrpc":"2.0","id":1,"result":${log(call)}}`,
        })),
      }
    }
    return replica
  }
  async function open(worker?: WorkerDeps): Promise<User> {
    const scope = openScope('gateway')
    const gateway = startGateway(
      {
        ...GATEWAY_DEFAULTS,
        id: 'test',
        secret: SECRET,
        bodyBytesMax: 10_000,
        requestTimeMaxMs: 5_000,
        callerRequestsMax: 512,
        requestsInFlightMax: 100,
        requestsQueuedMax: 100,
      },
      {
        worker,
        transport,
        clock,
        log: silent,
        meter: createMeterRegistry(),
        directory: createDirectory({ replica: addresses, master: masterAddresses }),
        random: { bytes: (n) => crypto.getRandomValues(new Uint8Array(n)), unit: () => 0.5 },
      },
      scope,
    )
    await clock.advance(150)
    return new User(gateway, scope, clock)
  }
}

class User {
  /** How long the gateway takes to note that it has sent a response. */
  sentAfterMs = 0
  /** Lets time pass until each response. */
  waitsLong = false
  readonly #gateway: Gateway
  readonly #scope: Scope
  readonly #clock: VirtualClock

  constructor(gateway: Gateway, scope: Scope, clock: VirtualClock) {
    this.#gateway = gateway
    this.#scope = scope
    this.#clock = clock
  }
  /** @param isSent false if the caller disconnects before the response */
  call(method: string, params: readonly unknown[] = [], isSent = true): Promise<Response> {
    return this.post({ jsonrpc: '2.0', id: 7, method, params }, isSent)
  }
  async post<R>(body: object, isSent = true): Promise<R> {
    let isDone = false
    const reply = Promise.resolve(
      this.#gateway.handle({
        method: 'POST',
        target: '/',
        headers: { 'content-type': 'application/json' },
        remote: '',
        body: utf8(JSON.stringify(body)),
        signal: new AbortController().signal,
      }),
    ).finally(() => (isDone = true))
    do await this.#clock.advance(20)
    while (!isDone && this.waitsLong)
    const response = await reply
    if (isSent) this.#clock.after(this.sentAfterMs, () => response.sent?.())
    await this.#clock.advance(5)
    return JSON.parse(fromUtf8(bodyToBytes(response))) as R
  }
  /** Returns the numbers of the blocks whose hashes or logs were reported, negative for removed blocks. */
  async poll(id: unknown, isSent = true): Promise<number[]> {
    const { result, error } = await this.call('eth_getFilterChanges', [id], isSent)
    if (error !== undefined) throw new Error(error.message)
    return (result as (string | { block: string; removed: boolean })[]).map((one) => {
      if (typeof one === 'string') return Math.floor(Number(one) / 16)
      return (one.removed ? -1 : 1) * Math.floor(Number(one.block) / 16)
    })
  }
  close(): Promise<void> {
    return this.#scope.close()
  }
}

test('a filter reports each change once, including one that was reverted between two polls', async () => {
  const { open, grow, move, head } = await rig()
  const user = await open()
  const blocks = (await user.call('eth_newBlockFilter')).result
  const logs = (await user.call('eth_newFilter', [{}])).result
  assert.match(String(logs), /^0x[1-9a-f][0-9a-f]{0,31}$/)
  assert.deepEqual(await user.poll(logs), [])
  await grow()
  await grow()
  assert.deepEqual(
    [await user.poll(blocks), await user.poll(logs)],
    [
      [106, 107],
      [106, 107],
    ],
  )
  assert.deepEqual([await user.poll(blocks), await user.poll(logs)], [[], []])
  await grow()
  await move(block(108, 1), { join: block(107), removed: [head()] })
  assert.deepEqual(
    [await user.poll(blocks), await user.poll(logs)],
    [
      [108, 108],
      [108, -108, 108],
    ],
  )
  await user.close()
})

test('a batch that polls one filter twice returns each change once', async () => {
  const { open, grow } = await rig()
  const user = await open()
  const id = (await user.call('eth_newFilter', [{}])).result
  await grow()
  const responses = await user.post<Response[]>(
    [id, '0x1', id, '0x1'].map((one, i) => ({
      jsonrpc: '2.0',
      id: i,
      method: 'eth_getFilterChanges',
      params: [one],
    })),
  )
  assert.deepEqual(
    responses.map(({ result, error }) => error?.message ?? (result as []).length),
    [1, 'filter not found', 0, 'filter not found'],
  )
  assert.deepEqual(await user.poll(id), [])
  await user.close()
})

test('a filter that a batch uninstalls exists for the calls before that, and not for those after it', async () => {
  const { open, grow } = await rig()
  const user = await open()
  const id = (await user.call('eth_newFilter', [{}])).result
  await grow()
  const methods = [
    'getFilterChanges',
    'uninstallFilter',
    'getFilterChanges',
    'getFilterLogs',
    'uninstallFilter',
  ]
  const responses = await user.post<Response[]>(
    methods.map((name, i) => ({ jsonrpc: '2.0', id: i, method: `eth_${name}`, params: [id] })),
  )
  assert.deepEqual(
    responses.map(({ result, error }) => error?.message ?? (Array.isArray(result) ? result.length : result)),
    [1, true, 'filter not found', 'filter not found', false],
  )
  await user.close()
})

test('a filter repeats its changes only if the response was never sent', async () => {
  const { open, grow } = await rig()
  const user = await open()
  const id = (await user.call('eth_newFilter', [{}])).result
  await grow()
  assert.deepEqual(await user.poll(id, false), [106])
  await grow()
  assert.deepEqual(await user.poll(id), [106, 107])
  assert.deepEqual(await user.poll(id), [])
  await user.close()
})

test('a filter survives the loss of its gateway and of a replica, and two gateways share its cursor', async () => {
  const { open, grow, replicas, startReplica, addresses } = await rig()
  const first = await open()
  const id = (await first.call('eth_newFilter', [{}])).result
  await grow()
  assert.deepEqual(await first.poll(id), [106])
  await grow()
  await first.close()
  await replicas[0]?.port.close()
  replicas[0] = await startReplica(addresses[0] as string)
  await grow()
  const second = await open()
  const third = await open()
  assert.deepEqual(await second.poll(id), [107, 108])
  await grow()
  assert.deepEqual(await third.poll(id), [109])
  await grow()
  assert.deepEqual(await second.poll(id), [110])
  assert.equal((await third.call('eth_uninstallFilter', [id])).result, true)
  assert.equal((await second.call('eth_uninstallFilter', [id])).result, false)
  assert.deepEqual((await second.call('eth_getFilterChanges', [id])).error, {
    code: -32000,
    message: 'filter not found',
  })
  await second.close()
  await third.close()
})

test('a pending-transaction filter misses nothing while its gateway is replaced', async () => {
  const { open, announce } = await rig()
  const first = await open()
  const id = (await first.call('eth_newPendingTransactionFilter')).result
  await announce(1)
  await announce(2)
  assert.deepEqual([await first.poll(id), await first.poll(id)], [[1, 2], []])
  await announce(3)
  await first.close()
  await announce(4)
  const second = await open()
  assert.deepEqual([await second.poll(id), await second.poll(id)], [[3, 4], []])
  const whole = (await second.call('eth_newPendingTransactionFilter', [true])).result
  await announce(5)
  const { result } = await second.call('eth_getFilterChanges', [whole])
  assert.deepEqual(
    (result as { gasPrice: string }[]).map(({ gasPrice }) => gasPrice),
    ['0x9'],
  )
  await second.close()
})

test('filters of each kind report each change once if polls alternate faster than a gateway stores them', async () => {
  const { open, grow, announce } = await rig()
  const users = [await open(), await open()] as const
  for (const user of users) Object.assign(user, { sentAfterMs: 100, waitsLong: true })
  const ids: unknown[] = []
  for (const [method, ...params] of [
    ['eth_newBlockFilter'],
    ['eth_newFilter', {}],
    ['eth_newPendingTransactionFilter'],
  ] as const)
    ids.push((await users[0].call(method, params)).result)
  for (let number = 106; number < 110; number++) {
    await grow()
    await announce(number, { ms: 20 })
    const [one, other] = number % 2 === 0 ? users : [users[1], users[0]]
    for (const id of ids) assert.deepEqual([await one.poll(id), await other.poll(id)], [[number], []])
  }
  await grow()
  assert.deepEqual([await users[0].poll(ids[0], false), await users[1].poll(ids[0])], [[110], [110]])
  for (const user of users) await user.close()
})

test('a pending-transaction filter reports each hash once at two gateways, however late its announcements are', async () => {
  for (let seed = 0; seed < 5; seed++) {
    const prng = createPrng(seed)
    const { open, announce, links, clock } = await rig({ masters: 2 })
    const users = [await open(), await open()] as const
    for (const user of users) user.waitsLong = true
    const id = (await users[0].call('eth_newPendingTransactionFilter')).result
    const reported = await users[1].poll(id)
    const late: (() => Promise<void>)[] = []
    for (let n = 1; n <= 40; n++) {
      for (const link of links) link.isStalled = prng.chance(0.4)
      const at = prng.between(0, 1)
      await announce(n, { at, ms: prng.chance(0.1) ? 2_000 : 15 })
      if (prng.chance(0.8)) late.push(() => announce(n, { at: 1 - at, ms: 15 }))
      while (late.length > 0 && prng.chance(0.5)) await late.pop()?.()
      reported.push(...(await users[n % 2 ? 0 : 1].poll(id)))
    }
    for (const link of links) link.isStalled = false
    await clock.advance(100)
    for (const user of users) reported.push(...(await user.poll(id)))
    assert.deepEqual(
      reported.toSorted((a, b) => a - b),
      Array.from({ length: 40 }, (_, i) => i + 1),
      `seed ${seed}`,
    )
    for (const user of users) await user.close()
  }
})

test('a filter reports each change once through the workers of one gateway, whose messages are slow', async () => {
  const { open, grow, announce, clock } = await rig()
  const handlers: (Parameters<FilterPeers['onMessage']>[0] | undefined)[] = []
  /** Each worker's messages keep their order. Those of the last one take longer than a caller's next poll. */
  const delaysMs = [1, 1, 8]
  const workers: User[] = []
  for (const [index, delayMs] of delaysMs.entries()) {
    const filters: FilterPeers = {
      index,
      count: delaysMs.length,
      onMessage: (handler) => (handlers[index] = handler),
      async send(to, message) {
        await clock.sleep(delayMs)
        const reply = await handlers[to]?.(index, structuredClone(message))
        await clock.sleep(delaysMs[to] ?? 0)
        return reply
      },
    }
    const tracking = { tracker: new TransactionTracker(clock), commit: () => undefined }
    const status = { totals: () => undefined, refreshTotals: async () => {} }
    workers.push(await open({ isFirst: index === 0, filters, tracking, ...status }))
  }
  const [owner, other, slow] = workers as [User, User, User]
  const blocks = (await owner.call('eth_newBlockFilter')).result
  const transactions = (await owner.call('eth_newPendingTransactionFilter')).result
  let round = 0
  for (const first of workers)
    for (const second of workers) {
      await grow()
      await announce(++round)
      assert.deepEqual([await first.poll(blocks), await second.poll(blocks)], [[105 + round], []])
      assert.deepEqual([await first.poll(transactions), await second.poll(transactions)], [[round], []])
    }
  await grow()
  assert.deepEqual([await slow.poll(blocks, false), await other.poll(blocks)], [[115], [115]])

  await owner.close()
  handlers[0] = undefined
  await grow()
  assert.deepEqual(await other.poll(blocks), [116])
  for (const worker of [other, slow]) await worker.close()
})

test('a filter for full pending transactions loses none while no master responds', async () => {
  const { open, announce, master } = await rig()
  const user = await open()
  const id = (await user.call('eth_newPendingTransactionFilter', [true])).result
  await announce(1)
  const { respond } = master
  master.respond = () => undefined
  assert.equal((await user.call('eth_getFilterChanges', [id])).error?.code, -32005)
  master.respond = respond
  assert.equal(((await user.call('eth_getFilterChanges', [id])).result as []).length, 1)
  await user.close()
})

test('a long list of full pending transactions is returned in pages', async () => {
  const { open, announce, master } = await rig()
  master.respond = (_, [hash]) => ({ result: { hash, input: 'f'.repeat(300_000) } })
  const user = await open()
  const id = (await user.call('eth_newPendingTransactionFilter', [true])).result
  const numbers = Array.from({ length: 20 }, (_, i) => i + 1)
  for (const number of numbers) await announce(number)
  const poll = async (at = user) =>
    ((await at.call('eth_getFilterChanges', [id])).result as { hash: string }[]).map(
      ({ hash }) => Number(hash) / 16,
    )
  assert.deepEqual([await poll(), await poll(), await poll()], [numbers.slice(0, 16), numbers.slice(16), []])
  const other = await open()
  await poll(other)
  for (const number of numbers) await announce(20 + number)
  assert.equal((await poll()).length, 16)
  assert.deepEqual(await poll(other), [37, 38, 39, 40], 'another gateway has the rest')
  await other.close()
  await user.close()
})

test('a filter loses none of 70,000 pending transactions between two polls, and returns them in pages', async () => {
  const { open, announceNow, clock } = await rig()
  const user = await open()
  const id = (await user.call('eth_newPendingTransactionFilter')).result
  const numbers = Array.from({ length: 70_000 }, (_, i) => i + 1)
  for (const number of numbers) {
    announceNow(number)
    if (number % 1_000 === 0) await clock.advance(50)
  }

  const pages = [await user.poll(id), await user.poll(id), await user.poll(id)]
  assert.deepEqual(
    pages.map(({ length }) => length),
    [60_787, 9_213, 0],
  )
  assert.deepEqual(pages.flat(), numbers)
  await user.close()
})

test('filter changes end at the head of their request, even if the head moves during the read', async () => {
  const { open, grow } = await rig()
  const user = await open()
  const { result: id } = await user.call('eth_newBlockFilter')
  const [during] = await Promise.all([user.poll(id), grow()])
  assert.deepEqual([during, await user.poll(id)], [[], [106]])
})

const LACKING: Readonly<Record<string, ResponseItem>> = {
  'report a block as unknown': {
    kind: 'responded',
    json: '{"jsonrpc":"2.0","id":1,"error":{"code":-32000,"message":"unknown block"}}',
  },
  'report a block as pruned': {
    kind: 'responded',
    json: '{"jsonrpc":"2.0","id":1,"error":{"code":4444,"message":"pruned history unavailable"}}',
  },
  'refer a block to a node': {
    kind: 'forward',
    reason: 'unknown_block',
    blocks: [],
    otherwise: '{}',
  },
}

/** Makes the replicas respond to every body with this item, until the returned function is called. */
function respondToAll(replicas: readonly StubReplica[], item: ResponseItem): () => void {
  const responses = replicas.map(({ respond }) => respond)
  for (const replica of replicas)
    replica.respond = (_, { head }) => ({ batch: true, block: head.head, items: [item] })
  return () => replicas.forEach((replica, i) => Object.assign(replica, { respond: responses[i] }))
}

for (const [lack, item] of Object.entries(LACKING)) {
  test(`a filter keeps its cursor while replicas ${lack}`, async () => {
    const { open, grow, replicas } = await rig()
    const user = await open()
    const { result: id } = await user.call('eth_newFilter', [{}])
    await grow()
    const heal = respondToAll(replicas, item)
    assert.equal((await user.call('eth_getFilterChanges', [id])).error?.code, -32005)
    heal()
    assert.deepEqual(await user.poll(id), [106])
    await user.close()
  })

  test(`a filter is uninstalled if replicas ${lack} for a minute after its first failed poll`, async () => {
    const { open, grow, replicas, clock } = await rig()
    const user = await open()
    const { result: id } = await user.call('eth_newFilter', [{}])
    await grow()
    const heal = respondToAll(replicas, item)
    for (const pauseMs of [120_000, 50_000]) {
      await clock.advance(pauseMs)
      await assert.rejects(user.poll(id), /try again/)
    }
    await clock.advance(10_000)
    await assert.rejects(user.poll(id), /filter not found/)
    heal()
    await assert.rejects(user.poll(id), /filter not found/)
    await user.close()
  })
}

for (const role of ['replica', 'master'] as const)
  test(`a filter outlasts the outage of a ${role} that may have its block, unless that is gone for good`, async () => {
    const { open, grow, replicas, master, clock } = await rig()
    const user = await open()
    const { result: id } = await user.call('eth_newFilter', [{}])
    await grow()
    respondToAll(replicas, LACKING['report a block as unknown'] as ResponseItem)
    await (role === 'master' ? master : replicas[0])?.port.close()
    for (let minutes = 1; minutes <= 10; minutes++) {
      await clock.advance(59_000)
      await assert.rejects(user.poll(id), /try again/, `after ${minutes} minutes`)
    }
    await clock.advance(60_000)
    await assert.rejects(user.poll(id), /filter not found/)
    await user.close()
  })

test('a filter keeps its cursor while a header cannot be read', async () => {
  const { open, replicas, clock } = await rig()
  const user = await open()
  const { result: id } = await user.call('eth_newBlockFilter')
  respondToAll(replicas, { kind: 'retry', cause: 'early', json: '{}' })
  // No head move describes the path to this head, so the gateway needs its header.
  for (const replica of replicas) replica.apply(headAt(6, block(106)))
  await clock.advance(150)
  const [failed] = await Promise.all([user.call('eth_getFilterChanges', [id]), clock.advance(35_000)])
  assert.equal(failed.error?.code, -32005)
  const header = { number: '0x6a', parentHash: block(105).hash }
  respondToAll(replicas, {
    kind: 'responded',
    json: JSON.stringify({ jsonrpc: '2.0', id: 1, result: header }),
  })
  assert.deepEqual(await user.poll(id), [106])
  await user.close()
})

test('a log filter reports only the blocks from its fromBlock to its toBlock', async () => {
  const { open, grow } = await rig()
  const user = await open()
  const { result: id } = await user.call('eth_newFilter', [{ fromBlock: '0x6b', toBlock: '0x6c' }])
  for (let i = 0; i < 4; i++) await grow()
  assert.deepEqual(await user.poll(id), [107, 108])
  await user.close()
})

test('gateways share old and new filters through a master while no replica runs', async () => {
  const { open, replicas, announce } = await rig()
  const first = await open()
  const second = await open()
  const ids = [(await first.call('eth_newPendingTransactionFilter')).result]
  for (const { port } of replicas) await port.close()
  await announce(1)
  ids.push((await first.call('eth_newPendingTransactionFilter')).result)
  await first.close()
  await announce(2)
  for (const id of ids) {
    assert.equal((await second.poll(id)).at(-1), 2)
    assert.equal((await second.call('eth_uninstallFilter', [id])).result, true)
  }
  await second.close()
})

test('a gateway that cannot reach the members that store a filter does not report it as not found', async () => {
  const { open, replicas, master, clock } = await rig()
  const first = await open()
  const second = await open()
  const { result: id } = await first.call('eth_newBlockFilter')
  for (const { port } of [...replicas, master]) await port.close()
  const [{ error }] = await Promise.all([second.call('eth_getFilterChanges', [id]), clock.advance(2_000)])
  assert.equal(error?.code, -32005)
  await first.close()
  await second.close()
})
