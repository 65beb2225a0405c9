import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { concatBytes, type ByteParts, utf8 } from '#base/lib/bytes.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { WINDOW_BYTES } from '#cluster/link/limits.ts'
import { STALL_TIMEOUT_MS } from './incoming-stream.ts'
import { OUTBOX_BYTES_MAX } from '#cluster/link/caller.ts'
import { type Link, openLink } from '#cluster/link/client.ts'
import { startLinkServer } from '#cluster/link/server.ts'

const PART = 100_000
const block = { number: 5, hash: `0x${'0'.repeat(64)}` as BlockHash }
const head = { position: 1, head: block, safe: block, finalized: block }

/**
 * Sets up an in-memory link whose server responds to every request with this item, both as a replica and as a
 * master.
 */
async function rig(response: () => ResponseItem) {
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  const member = { cluster: 'c', chainId: 1, genesisHash: block.hash, generation: 1, streams: 1 }
  const port = await startLinkServer(
    { address: 'r:1', secret: 'sesame', member: { ...member, role: 'replica', name: 'r' } },
    {
      transport,
      clock,
      random: createPrng(1),
      log: silent,
      status: () => undefined,
      feedEnd: async () => 0,
      onChange: () => () => {},
      handle: () => ({ batch: false, items: [response()], block }),
      forward: () => ({ batch: false, items: [response()] }),
    },
  )
  const opening = openLink(
    { address: 'r:1', name: 'g', secret: 'sesame' },
    {
      transport,
      clock,
      random: createPrng(2),
      chunks: createBufferPool(1 << 20),
      onOpen: () => {},
      onStatus: () => {},
      onFeedEnd: () => {},
    },
  )
  await clock.advance(10)
  return { clock, port, link: await opening }
}

/** Creates a stream that counts the parts it has produced. Each part is filled with its index. */
function counting(parts: number, breaksAt = Number.POSITIVE_INFINITY) {
  const made = { parts: 0, cancelled: false }
  const stream: ByteStream = {
    async next() {
      if (made.parts === breaksAt) throw new Error('the head is gone')
      return made.parts === parts ? undefined : [new Uint8Array(PART).fill(made.parts++)]
    },
    cancel: () => void (made.cancelled = true),
  }
  return { made, item: (): ResponseItem => ({ kind: 'streamed', stream }) }
}

async function requestStream(link: Link, advance: () => Promise<void>): Promise<ByteStream> {
  const signal = new AbortController().signal
  const pending = link.request({ head, body: utf8('{}'), deadlineMs: 1_000 }, { signal })
  await advance()
  const outcome = await pending
  const [item] = outcome.kind === 'response' ? outcome.response.items : []
  assert.equal(item?.kind, 'streamed')
  return (item as Extract<ResponseItem, { kind: 'streamed' }>).stream
}

async function readAll(stream: ByteStream, advance: () => Promise<void>): Promise<Uint8Array> {
  const all: Uint8Array[] = []
  for (;;) {
    const reading = Promise.resolve(stream.next())
    reading.catch(() => {}) // awaited below
    await advance()
    const parts: ByteParts | undefined = await reading
    if (parts === undefined) return concatBytes(...all)
    for (const part of parts) all.push((part as Uint8Array).slice())
  }
}

test('a streamed response is produced no faster than it is read', async () => {
  const { made, item } = counting(50)
  const { clock, link } = await rig(item)
  const advance = () => clock.advance(20)
  const stream = await requestStream(link, advance)
  assert.ok(
    made.parts * PART <= WINDOW_BYTES + 2 * PART,
    `${made.parts} parts were made before a byte was read`,
  )
  const bytes = await readAll(stream, advance)
  assert.equal(bytes.length, 50 * PART)
  for (let i = 0; i < 50; i++) assert.equal(bytes[i * PART], i)
  assert.equal(made.cancelled, false)
})

test('a streamed response that fails never looks complete to its reader', async () => {
  const { clock, link } = await rig(counting(50, 20).item)
  const advance = () => clock.advance(20)
  const stream = await requestStream(link, advance)
  await assert.rejects(readAll(stream, advance), /failed to complete/)
})

test('cancelling a streamed response stops its producer and no other', async () => {
  const { made, item } = counting(50)
  const { clock, link } = await rig(item)
  const stream = await requestStream(link, () => clock.advance(20))
  stream.cancel()
  await clock.advance(20)
  assert.equal(made.cancelled, true)
  assert.equal(link.inFlight(), 0)
})

test('a streamed response fails when its link is lost', async () => {
  const { clock, link } = await rig(counting(50).item)
  const stream = await requestStream(link, () => clock.advance(20))
  link.close()
  await assert.rejects(
    readAll(stream, () => clock.advance(20)),
    /link lost/,
  )
})

test('an encoded response is streamed above 1 MiB and buffered below', async () => {
  for (const [length, kind] of [
    [3 * WINDOW_BYTES, 'streamed'],
    [WINDOW_BYTES / 2, 'encoded'],
  ] as const) {
    const bytes = new Uint8Array(length).map((_, i) => i % 251)
    const { clock, link } = await rig(() => ({ kind: 'encoded', parts: [bytes] }))
    const advance = () => clock.advance(20)
    const signal = new AbortController().signal
    const pending = link.request({ head, body: utf8('{}'), deadlineMs: 1_000 }, { signal })
    await advance()
    const outcome = await pending
    const [item] = outcome.kind === 'response' ? outcome.response.items : []
    assert.equal(item?.kind, kind)
    const got =
      item?.kind === 'streamed'
        ? await readAll(item.stream, advance)
        : concatBytes(...((item as { parts: ByteParts }).parts as Uint8Array[]))
    assert.deepEqual(got, bytes)
  }
})

test("a master's long response is buffered, because the gateway reads it", async () => {
  const bytes = new Uint8Array(3 * WINDOW_BYTES).map((_, i) => i % 251)
  const { clock, link } = await rig(() => ({ kind: 'encoded', parts: [bytes] }))
  const signal = new AbortController().signal
  const pending = link.request({ body: utf8('{}'), deadlineMs: 1_000 }, { signal })
  await clock.advance(20)
  const outcome = await pending
  const [item] = outcome.kind === 'response' ? outcome.response.items : []
  assert.ok(item?.kind === 'encoded', item?.kind)
  assert.deepEqual(concatBytes(...(item.parts as Uint8Array[])), bytes)
})

test('a streamed response times out if the replica stalls', async () => {
  const parts = [new Uint8Array(PART * 2)]
  const stuck: ByteStream = {
    next: () => (parts.length > 0 ? [parts.pop()!] : new Promise(() => {})),
    cancel() {},
  }
  const { clock, link } = await rig(() => ({ kind: 'streamed', stream: stuck }))
  const stream = await requestStream(link, () => clock.advance(20))
  await assert.rejects(
    readAll(stream, () => clock.advance(STALL_TIMEOUT_MS + 1)),
    /timed out waiting for the member/,
  )
})

test('short responses are still sent while an unread response fills the outbox', async () => {
  const items: ResponseItem[] = [
    { kind: 'encoded', parts: [new Uint8Array(OUTBOX_BYTES_MAX)] },
    { kind: 'responded', json: '1' },
  ]
  const { clock, link } = await rig(() => items.shift() as ResponseItem)
  await requestStream(link, () => clock.advance(20))
  const short = link.request({ head, body: utf8('{}'), deadlineMs: 1_000 }, new AbortController())
  await clock.advance(20)
  assert.equal((await short).kind, 'response')
})

test('a long response is rejected while an unread response fills the outbox', async () => {
  const items: ResponseItem[] = [
    { kind: 'encoded', parts: [new Uint8Array(OUTBOX_BYTES_MAX)] },
    { kind: 'encoded', parts: [new Uint8Array(3 * WINDOW_BYTES)] },
  ]
  const { clock, link } = await rig(() => items.shift() as ResponseItem)
  await requestStream(link, () => clock.advance(20))
  const long = link.request({ head, body: utf8('{}'), deadlineMs: 1_000 }, new AbortController())
  await clock.advance(20)
  assert.deepEqual(await long, { kind: 'rejected', reason: 'overloaded' })
})

test('a streamed response that is never read is cancelled', async () => {
  const { made, item } = counting(50)
  const { clock, link } = await rig(item)
  await requestStream(link, () => clock.advance(20))
  await clock.advance(STALL_TIMEOUT_MS)
  assert.equal(made.cancelled, true)
})
