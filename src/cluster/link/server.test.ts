import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { type LinkOptions, openLink, type Status } from './client.ts'
import { startLinkServer } from './server.ts'
import type { StatusListener } from './server-deps.ts'

const STATUS: Status = {
  kind: 'masterStatus',
  phase: 'ready',
  applied: 0,
  head: undefined,
  passed: [],
  inFlight: 0,
  client: { state: 'connected', number: 0, behind: 0 },
}

async function rig(secret = 'sesame', item: ResponseItem = { kind: 'responded', json: '1' }) {
  const waits: number[] = []
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  const member = { role: 'master', cluster: 'c', chainId: 1, generation: 1, name: 'm', streams: 1 } as const
  let changed: StatusListener = () => {}
  const statuses = { gateway: 0, operator: 0 }
  const genesisHash = `0x${'0'.repeat(64)}` as BlockHash
  await startLinkServer(
    { address: 'm:1', secret, member: { ...member, genesisHash } },
    {
      transport,
      clock,
      random: createPrng(1),
      log: silent,
      status: () => STATUS,
      onChange(take) {
        changed = take
        return () => {}
      },
      forward: () => ({ batch: false, items: [item] }),
    },
  )
  const link = async (given: string | undefined = secret, role: LinkOptions['role'] = 'gateway') => {
    const opened = openLink(
      { address: 'm:1', name: 'test', role, secret: given },
      {
        transport,
        clock,
        random: createPrng(2),
        chunks: createBufferPool(1 << 20),
        onOpen() {},
        onStatus: () => void statuses[role]++,
        onFeedEnd() {},
        onWaiting: (ms) => void waits.push(ms),
      },
    )
    opened.catch(() => {})
    await clock.advance(10)
    return opened
  }
  return { clock, link, statuses, waits, change: changed }
}

test('a link server with a secret rejects callers without that secret', async () => {
  const { link } = await rig()
  for (const wrong of ['', 'sesam', 'sesame '])
    await assert.rejects(link(wrong), { code: 'handshake/secret' })
  assert.equal((await link()).member.name, 'm')
})

test('a link server sends heartbeats at the pace of each caller, and each change immediately', async () => {
  const { clock, link, statuses, change } = await rig()
  const fast = await link(undefined, 'gateway')
  fast.setPace?.('fast')
  await link(undefined, 'operator')
  await clock.advance(1_000)
  Object.assign(statuses, { gateway: 0, operator: 0 })
  await clock.advance(3_000)
  assert.deepEqual(statuses, { gateway: 30, operator: 6 })
  change()
  await clock.advance(10)
  assert.deepEqual(statuses, { gateway: 31, operator: 7 })
  change('position')
  await clock.advance(10)
  assert.deepEqual(statuses, { gateway: 32, operator: 7 })
})

test('a call that the node has lost counts as waiting, however soon that is known', async () => {
  for (const item of [undefined, { kind: 'retry', cause: 'lost', json: '1' }] as const) {
    const { link, clock, waits } = await rig(undefined, item)
    void (await link()).request({ body: utf8('{}'), deadlineMs: 100 }, new AbortController())
    await clock.advance(10)
    assert.deepEqual(waits, item ? [0] : [])
  }
})

test("a master's link server serves requests without a head and rejects those with one", async () => {
  const { link, clock } = await rig()
  const opened = await link()
  const caller = new AbortController()
  const block = { number: 1, hash: `0x${'1'.repeat(64)}` as BlockHash }
  const head = { position: 1, head: block, safe: block, finalized: block }
  const pending = [{}, { head }].map(async (more) =>
    opened.request({ ...more, body: utf8('{}'), deadlineMs: 100 }, caller),
  )
  await clock.advance(10)
  assert.deepEqual(
    (await Promise.all(pending)).map(({ kind }) => kind),
    ['response', 'rejected'],
  )
})
