import assert from 'node:assert/strict'
import test from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Spools } from '#base/io/storage/spools.ts'
import { concatStreams } from '#base/lib/byte-stream.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { parseResponse } from '#cluster/link/streaming/parse-response.ts'
import type { ConnectionPool } from '#master/client/connection-pool.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createForwarder } from './forwarder.ts'
import { ResponseSpool } from './response-spool.ts'

const PIECE = 'a'.repeat(2 ** 20)

/** Forwards a trace whose response overflows. Checks that no spool is left. */
async function forward({
  options = { tracer: 'callTracer' } as object,
  hashAfter = 'ours',
  piecesOnDisk = 9,
}) {
  const file: Uint8Array[] = []
  const spools: Spools = {
    responseBytesMax: 1e9,
    create: () => ({ name: 'only', length: 0, checksums: [] }),
    append: () => assert.fail('the main thread must not wait for the disk'),
    write: async (_, bytes) => file.length < piecesOnDisk && file.push(bytes) > 0,
    read: () => concatStreams([file.splice(0)]),
    drop: () => void file.splice(0),
    readAll: () => assert.fail(),
    readAt: () => assert.fail(),
    truncate: () => assert.fail(),
  }
  let hash = 'ours'
  const request: ConnectionPool['request'] = async (method, _, call) => {
    if (method !== 'debug_traceTransaction') return { result: { hash, structLogs: [{}] } }
    hash = hashAfter
    return new Promise((resolve) => {
      const sink = call?.overflow?.((result) => resolve({ result })) ?? assert.fail()
      for (const text of ['{"id":1,"result":"', PIECE, PIECE, PIECE, '"}']) sink.write(utf8(text))
      sink.end()
    })
  }
  const metrics = createMasterMetrics(createMeterRegistry())
  const forwarder = createForwarder({
    client: { request },
    pool: { request },
    spools,
    callsMax: 16,
    clientState: () => 'connected',
    metrics,
  })
  const body = {
    method: 'debug_traceTransaction',
    params: [`0x${'11'.repeat(32)}`, options],
    at: { number: '0x1', hash },
  }
  const response = await forwarder(utf8(JSON.stringify(body)), {
    head: undefined,
    callerKey: 1,
    signal: new AbortController().signal,
    holdPermit() {},
  })
  assert.ok('items' in response)
  await nextTurn()
  assert.equal(file.length, 0, 'the spool is streamed or deleted')
  return { kind: response.items[0]?.kind, ...(await parseResponse(response, spools)) }
}

test('a large result is streamed from its spool', async () => {
  const { kind, result } = await forward({})
  assert.ok(kind === 'streamed' && result === PIECE.repeat(3))
})

test('a spooled result is discarded after a reorg, on a full disk, or if its struct logs may be cut', async () => {
  assert.equal((await forward({ hashAfter: 'other' })).kind, 'retry')
  assert.equal((await forward({ piecesOnDisk: 1 })).error.code, -32005)
  assert.match((await forward({ options: {} })).error.message, /unboundedCalls/)
})

/** Opens a spool on a disk that finishes a write only when told to, and gives it three pieces. */
function onSlowDisk() {
  const events: string[] = []
  const writes: (() => void)[] = []
  const spools = {
    responseBytesMax: 1e9,
    create: () => ({}),
    write: () => new Promise((resolve) => writes.push(() => resolve(events.push('written') > 0))),
    drop: () => events.push('dropped'),
  }
  const spool = new ResponseSpool(spools as unknown as Spools, 1, () => events.push('released'))
  const sink = spool.open(() => {})
  for (const text of ['{"id":1,"result":"', PIECE, PIECE, PIECE]) sink.write(utf8(text))
  return { spool, events, finishWrite: () => (writes.shift()?.(), nextTurn()) }
}

test('a response is paused, and counts as memory, until a slow disk has caught up', async () => {
  const { spool, events, finishWrite } = onSlowDisk()
  void spool.drained()?.then(() => events.push('resumed'))
  for (let i = 0; i < 3; i++) await finishWrite()
  assert.deepEqual(events, ['written', 'written', 'written', 'released', 'resumed'])
  assert.equal(spool.drained(), undefined)
})

test('a spool that is dropped during a write is deleted after it, and not written again', async () => {
  const { spool, events, finishWrite } = onSlowDisk()
  spool.drop()
  for (let i = 0; i < 3; i++) await finishWrite()
  assert.deepEqual(events, ['written', 'dropped'])
})
