/** Tests calls that run in time slices on LMDB, where the EVM reads through the state cache. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { bigintTo, concatBytes, fromHex, fromUtf8, joinParts, toHex, utf8 } from '#base/lib/bytes.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { nativeEvmBytes } from '#ethereum/revm/evm.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { BatchDeps } from '#replica/rpc/batch/batch.ts'
import { createTestHandler } from '#replica/testing/test-handler.ts'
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
/** The virtual clock stands still, so a slice must be over from its start. It then ends at the EVM's next poll. */
const SHORTEST_SLICES = { sliceMs: -1 }
const word = (n: number): Uint8Array => bigintTo(BigInt(n), 32)

/** Counts its calldata down to 0, and then returns its slot 0. */
const code = fromHex('0x5f355b60019003806002575f5460005260205ff3')
const hash = keccak256(code)
const LOOP = makeAddress(0x1000)

const chain = createChainBuilder({
  codes: [{ code, hash }],
  accounts: [{ address: LOOP, after: { nonce: 1n, balance: 0n, codeHash: hash } }],
  slots: [{ address: LOOP, key: word(0), value: word(4) }],
})

const directory = mkdtempSync(join(tmpdir(), 'drover-long-calls-'))
const kv = openLmdb({ path: directory, mode: 'writer', durable: false, isDisposable: true })
const store = openStore(kv, { compress: stored, policy: EAGER_MERGES })
store.initialise(chain.identity, chain.genesis)
after(async () => {
  await kv.close()
  rmSync(directory, { recursive: true })
})

function openReplica(more: Partial<BatchDeps> = {}) {
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  const handler = createTestHandler(OPTIONS, {
    store,
    sharedStatus,
    config: chain.genesis.config,
    clock: createVirtualClock(),
    log: { ...silent, error: (message, fields) => assert.fail(`${message}: ${JSON.stringify(fields)}`) },
    meter: createMeterRegistry(),
    nextTurn: setImmediate,
    ...more,
  })

  return {
    [Symbol.dispose]: handler.releaseIdleView,
    apply(frame: Frame): void {
      store.commit((writer) => writer.apply(frame))
      handler.releaseIdleView()
    },
    /** Overwrites the body as soon as the handler has returned, as a link does. */
    async send(text: string, signal = new AbortController().signal) {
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

const loop = (id: number, rounds: number) => ({
  jsonrpc: '2.0',
  id,
  method: 'eth_call',
  params: [{ to: toHex(LOOP), data: toHex(word(rounds)) }],
})

const returned = (id: number, value: number): string =>
  JSON.stringify({ jsonrpc: '2.0', id, result: toHex(word(value)) })

test('a suspended call keeps the state of its block, while calls at a new block change the cache', async () => {
  using replica = openReplica(SHORTEST_SLICES)
  const send = async (body: object) => (await replica.send(JSON.stringify(body))).items
  assert.deepEqual(await send(loop(1, 1)), [returned(1, 4)])

  const suspended = [send(loop(2, 100_000)), send([loop(3, 30_000), loop(4, 10_000)])]
  replica.apply(chain.next({ slots: [{ address: LOOP, key: word(0), value: word(5) }] }))
  assert.deepEqual(await send(loop(5, 1)), [returned(5, 5)])

  assert.deepEqual(
    (await Promise.all(suspended)).flat(),
    [2, 3, 4].map((id) => returned(id, 4)),
  )
  assert.deepEqual(await send(loop(6, 1)), [returned(6, 5)])
})

test('a suspended call is freed when its caller leaves', NEEDS_ADDON, async () => {
  using replica = openReplica(SHORTEST_SLICES)
  const abandon = async (): Promise<void> => {
    const caller = new AbortController()
    const response = replica.send(JSON.stringify(loop(1, 1_000_000)), caller.signal)
    caller.abort(new Error('gone'))
    await assert.rejects(response, /gone/)
  }

  await abandon()
  const before = nativeEvmBytes()
  for (let i = 0; i < 20; i++) await abandon()
  assert.ok(nativeEvmBytes() <= before + 10_000, `${nativeEvmBytes() - before} bytes more`)
})

test('a long call that misses a key reports it and is forwarded', async () => {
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
  base.insert(header.hash, [
    { kind: 'account', address: LOOP, account: concatBytes(bigintTo(1n, 8), word(0), hash) },
    { kind: 'code', hash, code },
    { kind: 'account', address: new Uint8Array(20), account: undefined },
    { kind: 'account', address: header.beneficiary, account: undefined },
  ])

  const missed: unknown[] = []
  using replica = openReplica({
    ...SHORTEST_SLICES,
    store: onDemand,
    missed: ({ keys }) => void missed.push(...keys),
  })
  const { items } = await replica.send(JSON.stringify(loop(1, 500_000)))

  assert.deepEqual(missed, [{ kind: 'slot', address: toHex(LOOP), slot: toHex(word(0)) }])
  assert.partialDeepStrictEqual(items, [{ kind: 'forward', reason: 'missing_state' }])
})
