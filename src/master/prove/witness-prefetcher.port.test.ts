import assert from 'node:assert/strict'
import { globSync, mkdtempSync, rmSync, truncateSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { silent } from '#base/io/logger.ts'
import { createSpools } from '#base/io/node/disk/spools.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchWitness } from '#master/client/fetch-witness.ts'
import { WitnessPrefetcher } from './witness-prefetcher.ts'

const WITNESS_MS = 100
const WITNESS_BYTES = 48

/** Starts a prefetcher beside a node that keeps 128 states. A block's witness contains its hash. */
function setup(t: TestContext, { bytesMax = 1e9, freeBytesMin = 0, timesOut = false } = {}) {
  const dir = mkdtempSync(join(tmpdir(), 'drover-witnesses-'))
  const clock = createVirtualClock()
  const stop = new AbortController()
  const at = { proven: 0, published: 0, head: 0, fork: Infinity, requests: 0, inFlight: 0, mostInFlight: 0 }
  const hashAt = (number: number) =>
    `0x${number >= at.fork ? 'b' : 'a'}${String(number).padStart(63, '0')}` as BlockHash
  const request: ExecutionClient['request'] = async (method, [block]) => {
    if (method === 'eth_getBlockByNumber')
      return { result: Number(block) > at.head ? null : { number: block, hash: hashAt(Number(block)) } }
    at.requests++
    at.mostInFlight = Math.max(at.mostInFlight, ++at.inFlight)
    await clock.sleep(WITNESS_MS)
    at.inFlight--
    if (timesOut) throw new Fault('master/client-timeout', 'no response')
    if (Number(String(block).slice(3)) <= at.head - 128)
      return { error: { code: -32_000, message: 'pruned' } }
    return { result: { state: [block], codes: [], headers: [] } }
  }
  const client = { request } as ExecutionClient
  const spools = createSpools(dir, {
    responseBytesMax: 1e9,
    bytesMax,
    callerBytesMax: bytesMax,
    freeBytesMin,
    ageMaxMs: Infinity,
  })
  const readAll = t.mock.method(spools, 'readAll')
  // Virtual time does not wait for the real disk.
  spools.write = async (spool, bytes) => spools.append(spool, bytes)
  const untilRead = () => Promise.allSettled(readAll.mock.calls.map(async ({ result }) => result))
  const prefetcher = new WitnessPrefetcher({ client, heavy: client, spools, clock, log: silent })
  prefetcher
    .run(() => ({ ...at, method: 'debug_executionWitness' }), stop.signal)
    .catch((error) => assert.ok(stop.signal.aborted, error))
  t.after(() => {
    stop.abort()
    rmSync(dir, { recursive: true })
  })
  const update = (change: Partial<typeof at>): void => {
    Object.assign(at, change)
    prefetcher.wake()
  }
  const prove = async (number: number, ms = 2 * WITNESS_MS): Promise<void> => {
    const [outcome] = await Promise.all([
      prefetcher.get(hashAt(number), () => fetchWitness(client, hashAt(number))),
      clock
        .advance(0)
        .then(untilRead)
        .then(() => clock.advance(ms)),
    ])
    assert.deepEqual('witness' in outcome && outcome.witness.state.map((node) => toHex(node)), [
      hashAt(number),
    ])
    at.proven = number
  }
  const settle = (change: Partial<typeof at>) => {
    update(change)
    return clock.advance(10_000)
  }
  return { at, update, clock, prove, settle, files: () => globSync(`${dir}/*`) }
}

test('a node that imports faster than the master proves builds each witness once, one at a time', async (t) => {
  const { at, prove, settle, files, update } = setup(t)
  for (let number = 1; number <= 300; number++) {
    update({ head: Math.min(300, 3 * number) })
    await prove(number, 800)
  }
  await settle({})
  assert.deepEqual([at.requests, at.mostInFlight, files()], [300, 1, []])
})

test('nothing is prefetched near the head, or if another master has published the blocks', async (t) => {
  const { at, settle } = setup(t)
  await settle({ head: 8 })
  await settle({ head: 100, published: 99 })
  assert.equal(at.requests, 0)
})

test('prefetching pauses at its budget and at the disk floor', async (t) => {
  const small = setup(t, { bytesMax: 5 * WITNESS_BYTES })
  const full = setup(t, { freeBytesMin: Infinity })
  for (const { settle } of [small, full]) await settle({ head: 50 })
  assert.deepEqual(
    [small.files().length, small.at.requests, full.files().length, full.at.requests],
    [5, 6, 0, 1],
  )
  await small.settle({ proven: 3 })
  assert.deepEqual([small.files().length, small.at.requests], [5, 9])
})

test('the witnesses of a new branch are prefetched, and outlast a retry', async (t) => {
  const { at, prove, settle } = setup(t)
  await settle({ head: 20 })
  await settle({ head: 21, fork: 16 })
  assert.equal(at.requests, 26)
  at.head = 500
  await prove(16)
  at.proven = 15
  await prove(16)
})

test('a damaged witness is requested again', async (t) => {
  const { at, prove, settle, files } = setup(t)
  await settle({ head: 20 })
  for (const path of files()) truncateSync(path, 20)
  await prove(1)
  assert.equal(at.requests, 21)
})

test('the prover waits for a prefetch of another block', async (t) => {
  const { at, clock, prove, update } = setup(t)
  update({ head: 50 })
  await clock.advance(1.5 * WITNESS_MS)
  assert.equal(at.inFlight, 1)
  await prove(5)
  assert.equal(at.mostInFlight, 1)
})

test('prefetching pauses for a minute after a timeout', async (t) => {
  const { at, clock, settle } = setup(t, { timesOut: true })
  await settle({ head: 50 })
  assert.equal(at.requests, 1)
  await clock.advance(60_000)
  assert.equal(at.requests, 2)
})
