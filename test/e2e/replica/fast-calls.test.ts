/** Sends drawn requests to a replica with the fast path and to one without, on LMDB, and compares their responses. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import {
  bigintTo,
  concatBytes,
  fromHex,
  fromUtf8,
  type Hex,
  joinParts,
  toHex,
  utf8,
} from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { nativeEvmBytes } from '#ethereum/revm/evm.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { BatchDeps } from '#replica/rpc/batch/batch.ts'
import { createRpcHandler } from '#replica/rpc/batch/rpc-handler.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { openBaseStore } from '#store/base-state/base.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { NEEDS_ADDON } from '#test/support/evm-builds.ts'

const OPTIONS = { ...REPLICA_DEFAULTS, clientVersion: 'test' }
const BLOCKS = 12
/** The virtual clock stands still, so a slice must be over from its start. It then ends at the EVM's next poll. */
const SHORTEST_SLICES = { sliceMs: -1 }
const word = (n: number): Uint8Array => bigintTo(BigInt(n), 32)
const quantity = (n: number | bigint): Hex => `0x${n.toString(16)}`

const CONTRACTS = {
  /** Returns the sum of slots 1 to n, where n is its calldata. */
  sum: '0x5f5f355b80548201915060019003806003575f5260205260206020f3',
  /** Returns CALLER, CALLVALUE, GAS, GASPRICE, BASEFEE, NUMBER, and the caller's balance. */
  environment: '0x335f52346020525a6040523a606052486080524360a052333160c05260e05ff3',
  echo: '0x365f5f37365ff3',
  revert: '0x365f5f37365ffd',
  halt: '0x5f56',
  /** Counts its calldata down to 0. */
  loop: '0x5f355b60019003806002575f5460005260205ff3',
} as const
type Contract = keyof typeof CONTRACTS
const NAMES = Object.keys(CONTRACTS) as Contract[]
const addressOf = (name: Contract): Uint8Array => makeAddress(0x1000 + NAMES.indexOf(name))
const RICH = makeAddress(0x2000)
const POOR = makeAddress(0x2001)

const codes = NAMES.map((name) => ({
  code: fromHex(CONTRACTS[name]),
  hash: keccak256(fromHex(CONTRACTS[name])),
}))
const chain = createChainBuilder({
  codes,
  accounts: [
    ...NAMES.map((name, i) => ({
      address: addressOf(name),
      after: { nonce: 1n, balance: 0n, codeHash: codes[i]?.hash as Uint8Array },
    })),
    { address: RICH, after: { nonce: 7n, balance: 10n ** 24n, codeHash: keccak256(new Uint8Array(0)) } },
  ],
  slots: Array.from({ length: 50 }, (_, i) => ({
    address: addressOf('sum'),
    key: word(i),
    value: word(i + 1),
  })),
})

const directory = mkdtempSync(join(tmpdir(), 'drover-fast-'))
const kv = openLmdb({ path: directory, mode: 'writer', durable: false, isDisposable: true })
const store = openStore(kv, { compress: stored, policy: EAGER_MERGES })
store.initialise(chain.identity, chain.genesis)
const hashes = Array.from({ length: BLOCKS }, (_, i) => {
  const frame = chain.next({
    slots: [{ address: addressOf('sum'), key: word(1 + (i % 5)), value: word(100 + i) }],
  })
  store.commit((writer) => writer.apply(frame))
  return frame.block.header.hash
})
after(async () => {
  await kv.close()
  rmSync(directory, { recursive: true })
})

function openReplica(more: Partial<BatchDeps> = {}, options: Partial<typeof OPTIONS> = {}) {
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  const meter = createMeterRegistry()
  const handler = createRpcHandler(
    { ...OPTIONS, ...options },
    {
      store,
      sharedStatus,
      config: chain.genesis.config,
      clock: createVirtualClock(),
      log: { ...silent, error: (message, fields) => assert.fail(`${message}: ${JSON.stringify(fields)}`) },
      meter,
      onceChanged: () => () => {},
      nextTurn: setImmediate,
      ...more,
    },
  )

  return {
    [Symbol.dispose]: handler.releaseIdleView,
    fastCalls: () => Number(/^drover_replica_fast_calls_total (\d+)/m.exec(meter.render())?.[1] ?? 0),
    /** Overwrites the body as soon as the handler has returned, as a link does. */
    async send(text: string, signal = new AbortController().signal): Promise<unknown> {
      const body = utf8(text)
      const pending = handler.handle(body, { signal })
      body.fill(0x78)

      const response = await pending
      assert.ok('items' in response)
      const items = response.items.map((item) => {
        if (item.kind === 'encoded') return fromUtf8(joinParts(item.parts))
        return item.kind === 'responded' ? item.json : item
      })
      response.free?.()
      return { batch: response.batch, items }
    },
  }
}

/** A replica whose handlers are overridden has no fast path. */
const openReference = (options: Partial<typeof OPTIONS> = {}) =>
  openReplica({ methods: createMethods('test') }, options)

/** Draws a call as programs send it. All are valid, but some fail. */
function drawUsual(prng: Prng): object {
  const name = prng.pick(NAMES)
  const bytes = name === 'echo' || name === 'revert' ? prng.pick([0, 1, 31, 700, 9_000]) : 32
  const input =
    bytes === 32 ? word(prng.between(1, 40)) : new Uint8Array(bytes).map(() => prng.between(0, 255))
  const paid = prng.pick([
    {},
    { value: '0x0', gasPrice: '0x0' },
    { from: toHex(POOR), gas: '0x100000' },
    { from: toHex(RICH), value: '0xDE0B6B3A7640000', nonce: '0x0', type: '0x2', accessList: [] },
    { from: toHex(RICH), gasPrice: '0x174876e800', gas: '0xffffffffffffffff' },
    { from: toHex(RICH), maxFeePerGas: '0x174876e800', maxPriorityFeePerGas: '0x1', value: null },
    { from: toHex(RICH), maxFeePerGas: '0x174876e800', chainId: quantity(chain.identity.chainId) },
  ])
  const names = prng.pick([['data'], ['input'], ['data', 'input']])
  const call = {
    to: toHex(addressOf(name)),
    ...Object.fromEntries(names.map((key) => [key, toHex(input)])),
    ...paid,
  }

  const number = quantity(prng.between(0, BLOCKS))
  const blockHash = prng.pick(hashes)
  const block = prng.pick([
    [],
    ['latest'],
    [number],
    [blockHash],
    [{ blockHash, requireCanonical: true }],
    [{ blockNumber: number }],
  ])
  const id = prng.pick([0, prng.between(1, 2 ** 30), 'a-1 {b}'])
  const params = [call, ...block]
  return prng.chance(0.5)
    ? { jsonrpc: '2.0', id, method: 'eth_call', params }
    : { params, method: 'eth_call', id, jsonrpc: '2.0' }
}

function textOf(prng: Prng, draw: () => object): { text: string; calls: number } {
  const calls = prng.pick([1, 1, 2, 10])
  const body = calls === 1 && prng.chance(0.8) ? draw() : Array.from({ length: calls }, draw)
  return { text: JSON.stringify(body, undefined, prng.pick([0, 0, 1])), calls }
}

for (const callGasMax of [50_000_000, 0])
  test(
    `with a gas cap of ${callGasMax}, calls as programs send them end on the fast path, with the same responses`,
    NEEDS_ADDON,
    async () => {
      using fast = openReplica({}, { callGasMax })
      using reference = openReference({ callGasMax })
      const prng = createPrng('usual')

      let sent = 0
      let rejected = 0
      for (let i = 0; i < 600; i++) {
        const { text, calls } = textOf(prng, () => drawUsual(prng))
        const expected = await reference.send(text)
        assert.deepEqual(await fast.send(text), expected, text.slice(0, 600))
        sent += calls

        // Without a cap, no sender can pay for all the gas.
        if (callGasMax === 0) rejected += JSON.stringify(expected).split('insufficient funds').length - 1
      }
      assert.deepEqual([fast.fastCalls(), reference.fastCalls()], [sent - rejected, 0])
    },
  )

/** Values at and beyond the limits of each field. */
const VALUES = [
  ...[
    '0x',
    '0x0',
    '0x00',
    '0x01',
    '0X1',
    '1',
    '',
    '0xg',
    '0x5208',
    '0x5207',
    '0x52ff',
    '0x1',
    '0x7',
    '0x3b9aca00',
    '0x0x00',
  ],
  ...[16, 17, 32, 33, 40, 41, 64, 65].map((digits) => `0x${'f'.repeat(digits)}`),
  ...[toHex(RICH), toHex(POOR), toHex(RICH).slice(2), 'pending', 'finalized', 'earliest', 'é', '"', '\n'],
  ...[
    null,
    1,
    true,
    [],
    {},
    [{ address: toHex(RICH), storageKeys: [] }],
    { blockHash: `0x${'9'.repeat(64)}` },
  ],
]
const FIELDS =
  'from to data input gas value gasPrice maxFeePerGas maxPriorityFeePerGas nonce chainId type accessList maxFeePerBlobGas To'.split(
    ' ',
  )

function drawUnusual(prng: Prng): object {
  const request = drawUsual(prng) as { params: [Record<string, unknown>, ...unknown[]] }
  const [call] = request.params
  if (prng.chance(0.1))
    return {
      ...request,
      [prng.pick(['id', 'jsonrpc', 'method', 'other'])]: prng.pick([...VALUES, undefined]),
    }
  if (prng.chance(0.1)) return { ...request, method: prng.pick(['eth_estimateGas', 'eth_blockNumber']) }

  if (prng.chance(0.2)) request.params[prng.between(1, 2)] = prng.pick(VALUES)
  else for (let i = prng.between(1, 2); i > 0; i--) call[prng.pick(FIELDS)] = prng.pick(VALUES)
  return request
}

/** Damages a text where it has structure, or repeats a member. */
function mutate(prng: Prng, text: string): string {
  const places = [
    ...text.matchAll(/[{}[\]:,"]|"\w+":("\w*"|null|\d+),/g),
    ...text.matchAll(/"\w+":("\w*"|null|\d+),/g),
  ]
  const { index, 0: found } = prng.pick(places)
  const inserted = prng.pick([
    '',
    ' ',
    ',',
    '\\',
    '0',
    '"to":null,',
    '"gas":null,',
    found + found,
    `${found}\t`,
    `${found}0`,
  ])
  return text.slice(0, index) + inserted + text.slice(index + prng.pick([0, found.length]))
}

test('unusual and malformed requests get the responses of the general path', NEEDS_ADDON, async () => {
  using fast = openReplica()
  using reference = openReference()
  const prng = createPrng('unusual')

  for (let i = 0; i < 4_000; i++) {
    const { text: valid } = textOf(prng, () => (prng.chance(0.7) ? drawUnusual : drawUsual)(prng))
    const text = prng.chance(0.3) ? mutate(prng, valid) : valid
    assert.deepEqual(await fast.send(text), await reference.send(text), text.slice(0, 900))
  }
  assert.ok(fast.fastCalls() > 1_000)
})

const loop = (id: number, rounds: number) => ({
  jsonrpc: '2.0',
  id,
  method: 'eth_call',
  params: [{ to: toHex(addressOf('loop')), data: toHex(word(rounds)) }],
})

test(
  'a long call continues in time slices, also across a new block, and other calls run meanwhile',
  NEEDS_ADDON,
  async () => {
    using fast = openReplica(SHORTEST_SLICES)
    using reference = openReference()
    const prng = createPrng('long')
    const batch = JSON.stringify([
      loop(1, 50_000),
      { ...loop(2, 1), method: 'eth_chainId', params: [] },
      loop(3, 20_000),
    ])
    const short = Array.from({ length: 20 }, () => JSON.stringify(drawUsual(prng)))
    const texts = [
      JSON.stringify(loop(1, 100_000)),
      JSON.stringify([loop(1, 30_000), loop(2, 10_000)]),
      batch,
      ...short,
    ]
    const expected = await Promise.all(texts.map((text) => reference.send(text)))

    const responses = Promise.all(texts.map((text) => fast.send(text)))
    assert.ok(fast.fastCalls() < texts.length)
    const frame = chain.next({ slots: [{ address: addressOf('loop'), key: word(0), value: word(5) }] })
    store.commit((writer) => writer.apply(frame))

    assert.deepEqual(await responses, expected)
    assert.equal(fast.fastCalls(), 5 + short.length)
  },
)

test('a suspended call is freed when its caller leaves', NEEDS_ADDON, async () => {
  using fast = openReplica(SHORTEST_SLICES)
  const abandon = async (): Promise<void> => {
    const caller = new AbortController()
    const response = fast.send(JSON.stringify(loop(1, 1_000_000)), caller.signal)
    caller.abort(new Error('gone'))
    await assert.rejects(response, /gone/)
  }

  await abandon()
  const before = nativeEvmBytes()
  for (let i = 0; i < 20; i++) await abandon()
  assert.ok(nativeEvmBytes() <= before + 10_000, `${nativeEvmBytes() - before} bytes more`)
})

test(
  'a long call that misses a key reports it and is forwarded, without running again',
  NEEDS_ADDON,
  async () => {
    const partial = openLmdb({
      path: join(directory, 'partial'),
      mode: 'writer',
      durable: false,
      isDisposable: true,
    })
    await using _ = { [Symbol.asyncDispose]: () => partial.close() }
    const base = openBaseStore(memoryKeyValue())
    const onDemand = openStore(partial, { compress: stored, base })
    const { header } = chain.genesis
    onDemand.initialise(chain.identity, { header, hashesBelow: new Uint8Array(0) })

    // The replica has fetched all that the loop reads, except for its slot.
    const { code, hash } = codes[NAMES.indexOf('loop')] ?? assert.fail()
    base.insert(header.hash, [
      { kind: 'account', address: addressOf('loop'), account: concatBytes(bigintTo(1n, 8), word(0), hash) },
      { kind: 'code', hash, code },
      { kind: 'account', address: new Uint8Array(20), account: undefined },
      { kind: 'account', address: header.beneficiary, account: undefined },
    ])

    const run = async (more: Partial<BatchDeps>) => {
      const missed: unknown[] = []
      let slices = 0
      const nextTurn = (turn: () => void): void => {
        slices++
        setImmediate(turn)
      }
      using replica = openReplica({
        ...SHORTEST_SLICES,
        ...more,
        store: onDemand,
        nextTurn,
        missed: ({ keys }) => void missed.push(...keys),
      })
      const response = await replica.send(JSON.stringify(loop(1, 500_000)))
      return { response, missed, slices }
    }
    const fast = await run({})
    const reference = await run({ methods: createMethods('test') })

    assert.deepEqual(fast.missed, [{ kind: 'slot', address: toHex(addressOf('loop')), slot: toHex(word(0)) }])
    assert.deepEqual(fast.response, reference.response)
    assert.ok(
      reference.slices > 10 && fast.slices < 1.5 * reference.slices,
      `${fast.slices} slices, and ${reference.slices}`,
    )
  },
)
