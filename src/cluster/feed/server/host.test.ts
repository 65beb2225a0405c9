import assert from 'node:assert/strict'
import test from 'node:test'
import { encodeToHost, type ToHost } from '#cluster/feed/client/feed-host-protocol.ts'
import {
  FEED_HOST_TIMEOUT_MS,
  type FeedCredentials,
  openRemoteRecordLog,
} from '#cluster/feed/client/remote-record-log.ts'
import { faultCode } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { Connection, Transport } from '#base/io/net/transport.ts'
import type { LogRecord } from '#base/io/record-log/record-log.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import '#test/support/wasm.ts'
import { QUEUED_BYTES_MAX, READ_BYTES_MAX, startFeedHost } from './host.ts'
import type { SegmentedLog } from '#base/io/record-log/segmented-log.ts'

const SECRETS = { secret: 'of all processes', trimSecret: 'of operators alone' }
const REPLICA: FeedCredentials = { role: 'replica', name: 'r1', service: 'feed', secret: SECRETS.secret }
const OPERATOR: FeedCredentials = {
  role: 'operator',
  name: 'ops',
  service: 'trim',
  secret: SECRETS.trimSecret,
}
const MIB = 1024 * 1024

/** A log that implements only the given members. */
const logWith = (members: Partial<SegmentedLog>): SegmentedLog =>
  ({ identity: () => 'a log', onAppend: () => () => {}, ...members }) as SegmentedLog

async function rig(log: SegmentedLog, { trimSecret }: { trimSecret: string | undefined } = SECRETS) {
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  const deps = { clock, random: createPrng(1), transport }
  const start = (over: Transport = transport) =>
    startFeedHost(
      { listen: 'feed:1', secret: SECRETS.secret, trimSecret },
      { ...deps, transport: over, log, logger: silent, meter: createMeterRegistry() },
    )
  const open = async (call: FeedCredentials) => {
    const opening = openRemoteRecordLog('feed:1', call, deps)
    opening.catch(() => {})
    await clock.advance(10)
    return opening
  }
  /** Advances the time and returns the promise's result. */
  const settled = async <T>(pending: Promise<T>): Promise<T> => {
    pending.catch(() => {})
    await clock.advance(10)
    return pending
  }
  return { clock, transport, start, open, settled }
}

test('the feed host lets an operator trim, but not a caller that may only append and read', async () => {
  const trimmed: number[] = []
  const log = logWith({
    trim: async (before) => {
      trimmed.push(before)
      return { first: before, next: 9 }
    },
  })
  const { start, open, settled } = await rig(log)
  await start()
  const replica = await open(REPLICA)
  await assert.rejects(settled(replica.trim(5)), {
    code: 'feed/trim',
    message: /may only append and read/,
  })
  await assert.rejects(open({ ...OPERATOR, secret: SECRETS.secret }), {
    code: 'feed/rejected',
    message: /wrong secret/,
  })
  assert.deepEqual(trimmed, [])
  const operator = await open(OPERATOR)
  assert.deepEqual(await settled(operator.trim(5)), { first: 5, next: 9 })
  assert.deepEqual(trimmed, [5])
})

test('a feed host without a trim secret lets no caller trim', async () => {
  const { start, open } = await rig(logWith({}), { trimSecret: undefined })
  await start()
  await assert.rejects(open(OPERATOR), {
    code: 'feed/rejected',
    message: /start the feed host with --trim-secret/,
  })
})

test('a feed host that disconnects during the handshake causes the retryable feed/lost', async () => {
  const { transport, open } = await rig(logWith({}))
  await transport.listen('feed:1', (connection) => connection.close())
  await assert.rejects(open(REPLICA), { code: 'feed/lost' })
})

test('the feed host serves no request before the handshake', async () => {
  const touched = (): never => assert.fail('the log is touched')
  const { start, transport, clock } = await rig(
    logWith({ append: touched, read: touched, trim: touched, bounds: touched, segments: touched }),
  )
  await start()
  const requests: readonly ToHost[] = [
    { kind: 'trim', id: 1, before: 100 },
    { kind: 'append', id: 1, records: [new Uint8Array(3)] },
    { kind: 'read', id: 1, from: 0, maxBytes: 1 },
    { kind: 'bounds', id: 1 },
    { kind: 'tail', id: 1, from: 0 },
  ]
  for (const request of requests) {
    const connection = await transport.connect('feed:1', { timeoutMs: 1 })
    let lost = false
    connection.onLost(() => (lost = true))
    connection.send(encodeToHost(request))
    await clock.advance(10)
    assert.ok(lost, request.kind)
  }
})

test('the feed host buffers at most one window and one response for a stalled reader', async () => {
  const record = { position: 0, bytes: new Uint8Array(8 * MIB) }
  const { start, open, transport, clock } = await rig(logWith({ read: async () => [record] }))
  let held = 0
  let isStuck = false
  /** Simulates a socket whose send buffer never drains. */
  const stuck = (connection: Connection): Connection => ({
    ...connection,
    send: (...parts) => {
      if (isStuck) held += parts.reduce((sum, { length }) => sum + length, 0)
      else connection.send(...parts)
    },
    queuedBytes: () => held,
    drained: () => new Promise(() => {}),
  })
  await start({
    ...transport,
    listen: (address, accept) => transport.listen(address, (connection) => accept(stuck(connection))),
  })
  const reader = await open(REPLICA)
  isStuck = true
  for (let i = 0; i < 30; i++) reader.read(0, { maxBytes: 8 * MIB }).catch(() => {})
  await clock.advance(10)
  const max = QUEUED_BYTES_MAX + READ_BYTES_MAX + 1_000
  assert.ok(held > 0 && held <= max, `${held / MIB} MiB are held`)
})

test('the feed host pushes a record that is appended just as a tail reaches the end of the log', async () => {
  const records: LogRecord[] = []
  let grown = (_bytes: number, _records: readonly LogRecord[]): void => {}
  let reads = 0
  const log = logWith({
    onAppend: (listener) => {
      grown = listener
      return () => {}
    },
    read: async (from) => {
      const found = records.slice(from)
      // The read completes in the same event loop iteration in which the next record is synced.
      if (reads++ === 0) {
        records.push({ position: 0, bytes: new Uint8Array(1) })
        grown(1, records)
      }
      return found
    },
  })
  const { start, open, settled } = await rig(log)
  await start()
  const reader = await open(REPLICA)
  const controller = new AbortController()
  const tail = reader.tail(0, controller.signal)[Symbol.asyncIterator]()
  const first = tail.next()
  const got = await settled(
    Promise.race([first, new Promise((resolve) => setTimeout(resolve, 30_000, 'nothing').unref())]),
  )
  assert.deepEqual(got, { done: false, value: records })
  controller.abort()
})

test('a silent feed host counts as lost while a request is pending, but not while idle or trimming', async () => {
  const never = new Promise<never>(() => {})
  const { clock, start, open, settled } = await rig(
    logWith({ append: () => never, trim: () => never, bounds: () => ({ first: 0, next: 0 }) }),
  )
  await start()
  const writer = await open(REPLICA)
  const idle = await open(REPLICA)
  const trimmer = await open(OPERATOR)
  const silentMs = FEED_HOST_TIMEOUT_MS
  const ended: unknown[] = []
  for (const pending of [writer.append([new Uint8Array(1)]), trimmer.trim(0), idle.bounds()])
    pending.catch((error: unknown) => ended.push(faultCode(error)))
  await clock.advance(silentMs - 1)
  assert.deepEqual(ended, [])
  await clock.advance(2 * silentMs)
  assert.deepEqual(ended, ['feed/append-unknown'])
  await assert.rejects(writer.bounds(), { code: 'feed/lost', message: /no response within/ })
  assert.deepEqual(await settled(idle.bounds()), { first: 0, next: 0 })
})
