/** Pages and subscriptions of state changes, on a real store and handler. A model of the state is the reference. */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { encodeFrame } from '#cluster/feed/codec/frame.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { bigintTo, fromHex, fromUtf8, toHex, utf8 } from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import type { StateFilter } from '#ethereum/rpc/decode/state-filter.ts'
import { errorText, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { createGate } from '#ethereum/rpc/server/gate.ts'
import { FIXED_BUDGET } from '#base/io/memory-budget.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import { createChainEvents } from '#ethereum/rpc/subscriptions/chain-events.ts'
import { BLOCK_READ_TIMEOUT_MS } from '#ethereum/rpc/subscriptions/limits.ts'
import { createEventMetrics } from '#ethereum/rpc/subscriptions/metrics.ts'
import { responseOf } from '#ethereum/rpc/subscriptions/read-block.ts'
import { cursorAt, cursorText } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import { sessionDeps, SocketSession } from '#ethereum/rpc/subscriptions/socket/socket-session.ts'
import type { StateChange, StatePage } from '#ethereum/rpc/subscriptions/state-changes/change.ts'
import { StateMirror } from '#ethereum/rpc/subscriptions/testing/state-mirror.ts'
import { createTestSocket, UPGRADE } from '#ethereum/rpc/subscriptions/testing/test-socket.ts'
import { openStore } from '#store/open-store.ts'
import { retainRemoved } from '#store/progress/removed-blocks.ts'
import {
  createChainBuilder,
  headerOf,
  makeAddress,
  type NextBlock,
  withoutPreimages,
} from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { sized } from '#test/support/size.ts'
import { handlerOn } from '#test/support/without-rules.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'

const word = (n: number): Uint8Array => bigintTo(BigInt(n), 32)
const ADDRESSES = [1, 2, 3].map(makeAddress)
/** As with an array, one slot is the hash of another. */
const SLOTS = [word(0), word(1), keccak256(word(1))]
const [A, B] = ADDRESSES.map((address) => toHex(address)) as [`0x${string}`, `0x${string}`]
const ONE = toHex(word(1))
const HASH_OF_ONE = toHex(keccak256(word(1)))
const FILTERS: readonly StateFilter[] = [
  {},
  { address: [A] },
  { address: [A, B], slots: [] },
  { address: [A, B], slots: [ONE] },
  { slots: [HASH_OF_ONE] },
  { address: [B, ...Array.from({ length: 20 }, (_, i) => toHex(makeAddress(100 + i)))] },
]
const account = (balance: number) => ({
  nonce: 0n,
  balance: BigInt(balance),
  codeHash: fromHex(EMPTY_CODE_HASH),
})
const writes = (n: number, value: number, address = makeAddress(1)): NextBlock => ({
  slots: Array.from({ length: n }, (_, i) => ({ address, key: word(i), value: word(value) })),
})

interface Notification {
  readonly subscription: string
  readonly result?: StateChange & { readonly waiting?: boolean }
  readonly cursor?: string
  readonly error?: RpcError
}

/** A replica whose every account starts with a balance and one slot, and a WebSocket server that reads from it. */
function rig({ isPartial = false, blockReadMs = 0, generation = 1 } = {}) {
  const builder = createChainBuilder({
    accounts: ADDRESSES.map((address) => ({ address, after: account(1) })),
    slots: ADDRESSES.map((address) => ({ address, key: word(1), value: word(1) })),
  })
  const { genesis } = builder
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(
    { ...builder.identity, generation },
    isPartial ? { header: genesis.header, hashesBelow: new Uint8Array() } : genesis,
  )
  const clock = createVirtualClock()
  const scanned: number[] = []
  const view = () => {
    const taken = store.view()
    return {
      ...taken,
      changedBy: (n: number) => (scanned.push(n), clock.pause(blockReadMs), taken.changedBy(n)),
    }
  }
  const handle = handlerOn({ ...store, view }, undefined, clock)
  const chain: Frame[] = []
  const deltas = new Map<string, readonly Frame['delta'][]>([[genesis.header.hash, []]])
  const stateAt = (hash: string): MapState => {
    const state = MapState.fromGenesis(genesis)
    for (const delta of deltas.get(hash) ?? assert.fail(`unknown block ${hash}`)) state.applyDelta(delta)
    return state
  }
  const head = () => refOf(headerOf(chain.at(-1) ?? genesis))
  let built = 0
  const build = (block: NextBlock, keys: 'plain' | 'hashed' = 'plain'): Frame => {
    const frame = builder.next({ parent: chain.at(-1) ?? genesis, extra: `${built++}`, ...block })
    const { hash, parentHash } = headerOf(frame)
    deltas.set(hash, [...(deltas.get(parentHash) ?? []), frame.delta])
    const before = isPartial && { before: valuesBefore(frame.delta, stateAt(parentHash)) }
    return { ...(keys === 'plain' ? frame : withoutPreimages(frame)), ...before }
  }

  const scope = openScope('test')
  const meter = createMeterRegistry()
  const reads: string[] = []
  let failure: RpcError | undefined
  const request = async (body: Uint8Array): Promise<RpcResponse> => {
    reads.push(JSON.parse(fromUtf8(body)).method)
    if (failure !== undefined)
      return { batch: false, items: [{ kind: 'responded', json: errorText('1', failure) }] }
    return (await handle(body, new AbortController())) as RpcResponse
  }
  const metrics = createEventMetrics(meter)
  const events = createChainEvents({ clock, log: silent, metrics, request }, scope)
  const gate = createGate(
    { callerRequestsMax: 10_000, bodyBytesMax: 1e6, requestTimeMaxMs: 30_000 },
    { clock, isLowOnMemory: () => false, onWait() {} },
  )
  const deps = { events, gate, clock, metrics, random: createPrng('ids'), log: silent }
  const shared = sessionDeps({ ...deps, settings: () => DEFAULT_SETTINGS, handle: () => ({ jsons: [] }) })
  const serve = (step?: number, block = head()): Promise<void> => {
    events.served({ position: 0, step, head: block, safe: block, finalized: block })
    return clock.advance(0)
  }
  const call = async (...params: unknown[]): Promise<{ result: StatePage; error: RpcError }> => {
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'drover_getStateChanges', params }))
    return JSON.parse((await responseOf(await request(body))) as string)
  }
  return {
    ...{ store, chain, clock, reads, scanned, head, stateAt, build, serve, call },
    page: async (...params: unknown[]) => (await call(...params)).result,
    failWith: (error?: RpcError) => void (failure = error),
    add(block: NextBlock, keys?: 'plain' | 'hashed') {
      const frame = build(block, keys)
      store.commit((writer) => writer.apply(frame))
      chain.push(frame)
      return cursorText(cursorAt({ position: 0, head: head() }))
    },
    undo(depth: number) {
      for (const frame of chain.splice(-depth))
        store.commit((writer) => {
          writer.undo()
          retainRemoved(writer, headerOf(frame), encodeFrame(frame, stored))
        })
    },
    connect() {
      const socket = createTestSocket()
      new SocketSession(socket, gate.messagesOf(UPGRADE), shared, () => {})
      const messages = socket.received as {
        id?: number
        result: string
        error?: RpcError
        params?: Notification
      }[]
      let id = 0
      const send = (filter: unknown): number => {
        socket.emitMessage({
          jsonrpc: '2.0',
          id: ++id,
          method: 'eth_subscribe',
          params: ['stateChanges', filter],
        })
        return id
      }
      const subscribe = async (filter: unknown) => {
        const sent = send(filter)
        await clock.advance(0)
        const { result, error } = messages.find((one) => one.id === sent) ?? assert.fail('no response')
        const all = () => messages.flatMap(({ params }) => (params?.subscription === result ? params : []))
        return {
          error,
          all,
          numbers: () =>
            all().map((one) => one.error?.code ?? one.result?.waiting ?? Number(one.result?.number)),
        }
      }
      return { socket, messages, send, subscribe }
    },
    [Symbol.asyncDispose]: () => scope.close(),
  }
}

/** Draws a block that pays, writes and deletes slots, and destroys or recreates accounts. */
function drawBlock(prng: Prng, state: MapState): NextBlock {
  const block = { accounts: [], slots: [], cleared: [] } as {
    [K in 'accounts' | 'slots' | 'cleared']: NonNullable<NextBlock[K]>[number][]
  }
  for (const address of ADDRESSES) {
    const fields = state.accounts.get(toHex(address))
    const slots = state.slots.get(toHex(address))
    if (fields !== undefined && prng.chance(0.1)) {
      block.accounts.push({ address, after: undefined })
      if (slots?.size) block.cleared.push(address)
      continue
    }
    if (fields === undefined || prng.chance(0.4))
      block.accounts.push({ address, after: account(Number(fields?.balance ?? 0) + 1) })
    for (const key of SLOTS.filter(() => prng.chance(0.3))) {
      const isDeleted = slots?.has(toHex(key)) && prng.chance(0.5)
      block.slots.push({ address, key, value: word(isDeleted ? 0 : prng.between(2, 1e9)) })
    }
  }
  return block
}

/** A consumer that checks the invariant after each event. */
function mirror(filter: StateFilter, stateAt: (hash: string) => MapState) {
  const copy = new StateMirror(filter)
  let at: string | undefined
  return {
    at: () => at,
    apply(change: StateChange): void {
      if (at !== undefined && !change.reorg) assert.equal(change.parentHash, at)
      at = change.hash
      assert.equal(copy.apply(change, stateAt(at)), undefined)
      if (filter.address) assert.equal(change.hashedAccounts ?? change.hashedClearedStorage, undefined)
      if (filter.address && filter.slots) assert.equal(change.hashedStorage, undefined)
    },
  }
}

test('a copy has the state of each event, through drawn reorgs, hashed frames, pages and resumed subscriptions', async () => {
  const seen = new Set<string>()
  for (let seed = 0; seed < sized(12, 300); seed++) {
    const prng = createPrng(seed)
    await using replica = rig({ isPartial: seed % 2 === 1 })
    const { chain, add, undo, head, stateAt, serve, page, connect } = replica
    add({})
    await serve()
    const consumers = FILTERS.map((filter) => ({
      filter,
      copy: mirror(filter, stateAt),
      cursor: true as true | string,
      read: async () => {},
    }))
    type Consumer = (typeof consumers)[number]
    const subscribe = async (consumer: Consumer): Promise<() => void> => {
      const { socket, subscribe } = connect()
      const { error, all } = await subscribe({ ...consumer.filter, cursor: consumer.cursor })
      assert.equal(error, undefined)
      let taken = 0
      consumer.read = async () => {
        for (const { result, cursor } of all().slice(taken)) {
          consumer.copy.apply(result as StateChange)
          for (const field of Object.keys(result as object)) seen.add(field)
          ;[consumer.cursor, taken] = [cursor as string, taken + 1]
        }
        assert.equal(consumer.copy.at(), head().hash)
      }
      await consumer.read()
      return () => socket.disconnect()
    }
    const paging = (consumer: Consumer) => async () => {
      if (prng.chance(0.5)) return
      const { changes, cursor } = await page(consumer.filter, consumer.cursor, `0x${prng.between(1, 3)}`)
      changes.forEach(consumer.copy.apply)
      consumer.cursor = cursor
    }
    const disconnects = new Map<Consumer, () => void>()
    for (const consumer of consumers) disconnects.set(consumer, await subscribe(consumer))
    for (let turn = 0; turn < 25; turn++) {
      const depth = prng.chance(0.35) ? Math.min(chain.length - 1, prng.between(1, 4)) : 0
      if (depth > 0) undo(depth)
      // A reorg may also lead to a shorter branch, or to an ancestor.
      for (let left = prng.between(depth > 0 ? 0 : 1, 3); left > 0; left--)
        add(drawBlock(prng, stateAt(head().hash)), prng.chance(0.3) ? 'hashed' : 'plain')
      if (prng.chance(0.2)) replica.store.flushDiffLayers()
      await serve()
      for (const consumer of consumers) {
        await consumer.read()
        if (!prng.chance(0.2)) continue
        disconnects.get(consumer)?.()
        if (disconnects.delete(consumer)) consumer.read = paging(consumer)
        else disconnects.set(consumer, await subscribe(consumer))
      }
    }
  }
  assert.equal(seen.size, 12, 'every field of an event has occurred')
})

test('a subscription begins with an empty event, and then has one for every block', async () => {
  await using replica = rig()
  replica.add(writes(1, 5))
  await replica.serve()
  const { all } = await replica.connect().subscribe({ address: A, slots: ['0x1'] })
  for (const block of [{}, { ...writes(2, 7), accounts: [{ address: makeAddress(1), after: account(42) }] }])
    replica.add(block)
  await replica.serve()
  const [first, empty, last] = replica.chain.map(headerOf).map(({ number, hash, parentHash }) => ({
    ...{ number: `0x${number}`, hash, parentHash },
    ...{ reorg: false, accounts: {}, storage: {} },
  }))
  const accounts = { [A]: { nonce: '0x0', balance: '0x2a', codeHash: EMPTY_CODE_HASH } }
  assert.deepEqual(
    all().map(({ subscription: _, ...rest }) => rest),
    [first, empty, { ...last, accounts, storage: { [A]: { [ONE]: toHex(word(7)) } } }].map((result) => ({
      result,
    })),
  )
})

test("a reorg has the ancestor's values at a replica that lacks them and never applied the branch", async () => {
  await using replica = rig({ isPartial: true })
  const side = replica.build({ ...writes(2, 9), accounts: [{ address: makeAddress(1), after: account(5) }] })
  replica.add({})
  const cursor = cursorText(cursorAt({ position: 0, head: refOf(headerOf(side)) }))
  const store = (frame: Frame) =>
    replica.store.commit((writer) => writer.putSide(fromHex(headerOf(side).hash), encodeFrame(frame, stored)))
  assert.match(
    (await replica.call({}, cursor)).error.message,
    /not on this chain.*oldest available block is 1/,
  )
  store(side)
  const [{ reorg, accounts, storage } = assert.fail()] = (await replica.page({}, cursor)).changes
  assert.deepEqual(
    { reorg, accounts, storage },
    {
      reorg: true,
      accounts: { [A]: { nonce: '0x0', balance: '0x1', codeHash: EMPTY_CODE_HASH } },
      storage: { [A]: { [toHex(word(0))]: toHex(word(0)), [ONE]: ONE } },
    },
  )
  await using other = rig({ isPartial: true })
  const { before: _, ...bare } = other.build(writes(2, 9))
  other.add({})
  other.store.commit((writer) => writer.putSide(fromHex(headerOf(bare).hash), encodeFrame(bare, stored)))
  const unknown = await other.call({}, cursorText(cursorAt({ position: 0, head: refOf(headerOf(bare)) })))
  assert.match(unknown.error.message, /lacks state/, 'an unknown value is never sent as zero')
})

test('a new generation refuses the cursors of the old one, and opens those that name none', async () => {
  await using old = rig()
  await using replica = rig({ generation: 2 })
  const unnamed = old.add(writes(1, 2))
  replica.add(writes(1, 2))
  await old.serve()

  const subscription = await old.connect().subscribe({ cursor: true })
  for (const one of [old, replica]) {
    one.add(writes(1, 3))
    await one.serve()
  }
  const cursors = [(await old.page({}, unnamed)).cursor, subscription.all().at(-1)?.cursor ?? assert.fail()]

  for (const cursor of cursors) {
    assert.deepEqual((await old.page({}, cursor)).changes, [])
    assert.match((await replica.call({}, cursor)).error.message, /another generation.*without a cursor/)
    assert.match((await replica.connect().subscribe({ cursor })).error?.message ?? '', /another generation/)

    // Release 0.4.0 needs seven fields, with positions of at most 16 digits that are exact as numbers.
    const [from, to, ...others] = cursor.split('-')
    assert.deepEqual([from, others.length, Number.isSafeInteger(Number(to))], [to, 5, true])
  }
  assert.equal((await replica.page({}, unnamed)).changes.length, 1)
})

for (const isPartial of [false, true])
  test(`a reorg of 200 blocks is one event, at a replica with ${isPartial ? 'partial' : 'full'} state`, async () => {
    await using replica = rig({ isPartial })
    const copy = mirror({}, replica.stateAt)
    const cursors = Array.from({ length: 200 }, (_, i) => replica.add(writes(1 + (i % 3), i + 2)))
    for (const change of (await replica.page({ fromBlock: '0x1' })).changes) copy.apply(change)
    replica.undo(200)
    replica.add({})
    const { changes } = await replica.page({}, cursors.at(-1))
    changes.forEach(copy.apply)
    assert.deepEqual(
      changes.map(({ number, reorg }) => `${number} ${reorg}`),
      ['0x0 true', '0x1 false'],
    )
    assert.equal(changes[0]?.storage[A]?.[ONE], ONE)
  })

test('an expired cursor and a gap get an error that names the oldest available block', async () => {
  await using replica = rig()
  const [expired, , kept] = [1, 2, 3].map((value) => replica.add(writes(1, value)))
  replica.store.flushDiffLayers()
  replica.store.commit((writer) => {
    writer.setFinality({ safe: replica.head(), finalized: replica.head(), verified: replica.head() })
    writer.pruneHistory(3, 1_000)
  })
  await replica.serve()
  const { subscribe, socket } = replica.connect()
  const oldest = (block: string) => ({ code: -32000, data: { oldestBlock: block } })
  for (const { error } of [
    await subscribe({ cursor: expired }),
    await replica.call({}, expired),
    await replica.call({ fromBlock: '0x3' }),
  ])
    assert.partialDeepStrictEqual(error, oldest('0x4'))

  const { all, numbers } = await subscribe({ cursor: kept })
  for (const level of ['root', 'healing', 'healed', 'root'] as const) replica.add({ level })
  await replica.serve()
  assert.deepEqual([numbers(), socket.closed], [[4, -32000], []])
  assert.partialDeepStrictEqual(all().at(-1)?.error, oldest('0x7'))
  assert.equal((await replica.page({ fromBlock: '0x7' })).changes.length, 1)
  socket.emitMessage({ jsonrpc: '2.0', id: 9, method: 'eth_unsubscribe', params: [all()[0]?.subscription] })
  await replica.clock.advance(0)
  assert.match(JSON.stringify(socket.received.at(-1)), /subscription not found/)
})

test('a store that has only just started at a block resumes there, and names the next block as its oldest', async () => {
  await using replica = rig({ isPartial: true })
  const { result, error } = await replica.call(
    {},
    cursorText(cursorAt({ position: 0, head: replica.head() })),
  )
  assert.deepEqual([error, result?.changes], [undefined, []])
  assert.deepEqual((await replica.call({})).error.data, { oldestBlock: '0x1' })
})

test('a bad filter or cursor gets an error that says what to do', async () => {
  await using replica = rig()
  replica.add({})
  await replica.serve()
  const { subscribe } = replica.connect()
  const at = cursorAt({ position: 0, head: replica.head() })
  for (const [filter, cursor, message] of [
    [{ addresses: [A] }, undefined, /unknown field "addresses": .* has address, slots/],
    [{ topics: [] }, undefined, /unknown field "topics"/],
    [A, undefined, /expected a filter such as/],
    [{ address: '0x12' }, undefined, /invalid address/],
    [{ slots: '0x1' }, undefined, /slots must be a list of hex/],
    [{ slots: ['10'] }, undefined, /slots must be a list of hex/],
    [{ slots: [`0x${'1'.repeat(65)}`] }, undefined, /storage key too long/],
    [{ slots: Array.from({ length: 1_001 }, (_, i) => toHex(word(i))) }, undefined, /split it into several/],
    [{ toBlock: 'pending' }, undefined, /use "latest"/],
    [{}, 'x', /not a valid subscription or page cursor/],
    [{}, cursorText({ ...at, logIndex: 3 }), /not a cursor of state changes/],
    [
      {},
      cursorText(cursorAt({ position: 0, head: { number: 9, hash: toHex(word(9)) as never } })),
      /try again/,
    ],
  ] as const) {
    assert.match((await replica.call(filter, cursor)).error.message, message)
    assert.match((await subscribe(cursor ? { cursor } : filter)).error?.message ?? '', message)
  }
  assert.match(
    (await subscribe({ fromBlock: '0x1' })).error?.message ?? '',
    /pass the cursor of a drover_getStateChanges/,
  )
  assert.match(
    (await replica.call({ fromBlock: '0x3' })).error.message,
    /fromBlock is after toBlock.*at most 2/,
  )
  assert.match((await replica.call({}, true)).error.message, /pass null for the first page/)
  assert.match((await replica.call({}, null, '0x0')).error.message, /limit must be between/)
})

test('pages end at toBlock, at their limit and at their size', async () => {
  await using replica = rig()
  const keys = replicaRpcLimits.statePageKeysMax.value / 2 + 1
  for (const block of [{}, {}, writes(keys, 1), writes(keys, 2)]) replica.add(block)
  const finalized = refOf(headerOf(replica.chain[1] as Frame))
  replica.store.commit((writer) => writer.setFinality({ safe: finalized, finalized, verified: finalized }))
  for (const [filter, limit, expected] of [
    [{ toBlock: 'finalized' }, null, [2, false]],
    [{ toBlock: '0x1' }, null, [1, false]],
    [{}, '0x1', [1, true]],
    [{}, null, [3, true]],
    [{ slots: [ONE] }, null, [4, false]],
  ] as const) {
    const { changes, more } = await replica.page({ fromBlock: '0x1', ...filter }, null, limit)
    assert.deepEqual([changes.length, more], expected)
  }
})

test('a page of a slow store ends before its deadline', async () => {
  await using replica = rig({ blockReadMs: 400 })
  for (let value = 1; value <= 160; value++) replica.add(writes(1, value))
  const [{ result, error }] = await Promise.all([
    replica.call({ fromBlock: '0x1' }),
    replica.clock.advance(100_000),
  ])
  assert.deepEqual([error, result?.more], [undefined, true])
})

test('callers that poll a new block share one index of its keys', async () => {
  await using replica = rig()
  for (const keys of ['plain', 'hashed'] as const)
    for (const filter of FILTERS.slice(1)) {
      replica.add(
        {
          accounts: ADDRESSES.map((address) => ({ address, after: account(2 + replica.chain.length) })),
          slots: ADDRESSES.flatMap((address) =>
            SLOTS.map((key) => ({ address, key, value: word(2 + replica.chain.length) })),
          ),
        },
        keys,
      )

      // The first poll scans the block, and the second indexes it.
      const first = await replica.page(filter)
      for (let i = 0; i < 5; i++) assert.deepEqual(await replica.page(filter), first)
      assert.equal(replica.scanned.splice(0).length, 2)
    }
})

test('a first page cannot start above the finalized block at which it ends', async () => {
  await using replica = rig()
  for (let i = 0; i < 4; i++) replica.add({})
  const finalized = refOf(headerOf(replica.chain[1] as Frame))
  replica.store.commit((writer) => writer.setFinality({ safe: finalized, finalized, verified: finalized }))
  assert.deepEqual((await replica.page({ fromBlock: '0x3', toBlock: 'finalized' })).changes, [])
  const { error } = await replica.call({ toBlock: 'finalized' })
  assert.match(error?.message, /fromBlock is after toBlock.*at most 3/)
})

test("a filter counts towards its caller's limit with the full length of its keys", async () => {
  await using replica = rig()
  await replica.serve()
  const { send, messages } = replica.connect()
  const slots = Array.from({ length: 1_000 }, (_, i) => `0x${i.toString(16)}`)
  const fitting = Math.floor(FIXED_BUDGET.retainedBytesMax / (8 * 66 * slots.length))
  for (let i = 0; i <= fitting; i++) send({ slots })
  await replica.clock.advance(0)
  assert.match(
    messages.find(({ error }) => error)?.error?.message ?? '',
    /exceed its share of the server's memory/,
  )
})

test('a block with too many keys ends only the subscriptions that select them', async () => {
  await using replica = rig()
  await replica.serve()
  const { subscribe, socket } = replica.connect()
  const wide = await subscribe({ address: A })
  const narrow = await subscribe({ address: A, slots: [ONE] })
  replica.add(writes(replicaRpcLimits.deltaKeysMax.value + 1, 3))
  replica.add({})
  await replica.serve()
  assert.deepEqual([wide.numbers(), narrow.numbers(), socket.closed], [[0, -32000], [0, 1, 2], []])
  assert.match(wide.all()[1]?.error?.message ?? '', /block 1 changed more than 200000 keys.*name fewer/)
})

test('1,000 subscribers with their own filters take as many reads as one, and none takes none', async () => {
  const readsOf = async (count: number): Promise<readonly string[]> => {
    await using replica = rig()
    await replica.serve()
    const { send, messages } = replica.connect()
    for (let i = 1; i <= count; i++) send({ address: toHex(makeAddress(i)) })
    await replica.clock.advance(0)
    for (const depth of [0, 0, 1, 0]) {
      if (depth > 0) replica.undo(depth)
      replica.add(writes(1, replica.reads.length + 2))
      await replica.serve()
    }
    assert.equal(messages.filter(({ params }) => params?.result).length, 6 * count)
    return replica.reads
  }
  assert.deepEqual(await readsOf(1), ['eth_getHeaderByHash', ...Array(4).fill('drover_getStateChanges')])
  assert.deepEqual(await readsOf(1_000), await readsOf(1))
  assert.deepEqual(await readsOf(0), [])
})

test('subscriptions wait while the head follows the node, also for a block that replicas never get', async () => {
  await using replica = rig()
  const cursor = replica.add({})
  await replica.serve()
  const { subscribe, socket } = replica.connect()
  const running = await subscribe({})
  replica.failWith({ code: -32005, message: 'no replica' })
  replica.add({})
  await replica.serve()
  await replica.serve(1, refOf(headerOf(replica.build({}))))
  const resumed = await subscribe({ cursor })
  const begun = await subscribe({})
  await replica.clock.advance(1_000)
  replica.reads.length = 0
  await replica.clock.advance(10 * BLOCK_READ_TIMEOUT_MS)
  assert.deepEqual([replica.reads, socket.closed], [[], []])
  replica.failWith(undefined)
  replica.add({})
  await replica.serve()
  assert.deepEqual([running.numbers(), resumed.numbers(), begun.numbers()], [[1, 2, 3], [2, 3], [3]])
})

test('a subscription that asks for it is told when it waits for replicas, and when it is at the head again', async () => {
  await using replica = rig()
  const cursor = replica.add({})
  replica.add({})
  await replica.serve()
  const { subscribe } = replica.connect()
  const followNode = () => replica.serve(1, refOf(headerOf(replica.build({}))))
  const plain = await subscribe({ cursor })
  const asking = await subscribe({ cursor, waiting: true })
  const steps: readonly (readonly [what: string, act: () => unknown, expected: readonly unknown[]])[] = [
    ['a resumption', () => {}, [2, false]],
    ['a block', () => (replica.add({}), replica.serve()), [3]],
    ['a head from the node', followNode, [true]],
    ['another', followNode, []],
    ['the return to the same block', () => replica.serve(), [false]],
    ['a reorg that only the node has', () => (replica.undo(1), followNode()), [true]],
    ['the new branch', () => (replica.add({}), replica.add({}), replica.serve()), [2, 3, 4, false]],
    [
      'a failed read',
      () => (replica.failWith({ code: -32005, message: '' }), replica.add({}), replica.serve()),
      [true],
    ],
    ['its retry', () => replica.failWith(undefined), [5, false]],
  ]
  const all: unknown[] = []
  for (const [what, act, expected] of steps) {
    await act()
    await replica.clock.advance(1_000)
    all.push(...expected)
    assert.deepEqual(asking.numbers(), all, what)
  }
  assert.deepEqual(plain.numbers(), all.filter(Number.isInteger))
  await followNode()
  assert.deepEqual((await subscribe({ waiting: true })).numbers(), [true])
  assert.match((await subscribe({ waiting: 1 })).error?.message ?? '', /waiting must be true or false/)
})

test('a read is retried, and the connection is closed if it keeps failing', async () => {
  await using replica = rig()
  await replica.serve()
  const { subscribe, socket } = replica.connect()
  const { numbers } = await subscribe({})
  for (const failingMs of [0.9, 0.9, 1.1].map((share) => share * BLOCK_READ_TIMEOUT_MS)) {
    replica.failWith({ code: -32603, message: 'internal error' })
    replica.add({})
    await replica.serve()
    await replica.clock.advance(failingMs)
    replica.failWith(undefined)
    await replica.clock.advance(1_000)
  }
  assert.deepEqual([numbers(), socket.closed.map(([code]) => code)], [[0, 1, 2], [1013]])
})

test('a caller that stops reading pauses without delaying others, and then continues without a gap', async () => {
  await using replica = rig()
  await replica.serve()
  const slow = replica.connect()
  const fast = replica.connect()
  const paused = await slow.subscribe({})
  for (let i = 0; i < 30; i++) slow.send({})
  const other = await fast.subscribe({})
  const readOn = slow.socket.stall()
  for (let value = 1; value <= 12; value++) {
    replica.add(writes(1_000, value))
    await replica.serve()
  }
  const all = Array.from({ length: 13 }, (_, i) => i)
  assert.deepEqual(other.numbers(), all)
  await replica.clock.advance(600_000)
  replica.add({})
  await replica.serve()
  readOn()
  await replica.clock.advance(0)
  assert.deepEqual([paused.numbers(), slow.socket.closed], [[...all, 13], []])
})
