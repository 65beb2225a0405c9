import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import type { ByteStream } from '#base/lib/byte-stream.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { createDirectory } from '#cluster/link/directory.ts'
import type { PendingSource } from '#cluster/link/server-deps.ts'
import { silent } from '#base/io/logger.ts'
import { collectBody } from '#base/io/net/http.ts'
import type { Connection } from '#base/io/net/transport.ts'
import { openScope } from '#base/lib/scope.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { startStubMaster } from '#gateway/testing/stub-master.ts'
import { headAt, SECRET, startStubReplica } from '#gateway/testing/stub-replica.ts'
import { MasterSelector } from '#gateway/forward/master-selector.ts'
import { type Identity, Links, type LinksDeps, type LinksEvents } from './links.ts'

function rig(replica: readonly string[], secret = SECRET) {
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  const scope = openScope('test')
  const open = (deps: Partial<LinksDeps & LinksEvents> = {}) => {
    const links = new Links(
      { gateway: 'test', secret },
      {
        transport,
        clock,
        log: silent,
        directory: createDirectory({ replica, master: [] }),
        random: { bytes: (n) => new Uint8Array(n), unit: () => 0.5 },
        chunks: createBufferPool(1 << 20),
        ...deps,
      },
      scope,
    )
    links.connect({ onStatus() {}, onFeedEnd() {}, onLost() {}, ...deps })
    return links
  }
  return { clock, transport, scope, open }
}

test('Links closes a link that connects during shutdown', async () => {
  const { clock, transport, scope, open } = rig(['r:1'])
  let closed = false
  const connection: Connection = {
    peer: 'r:1',
    send() {},
    queuedBytes: () => 0,
    drained: async () => {},
    onMessage() {},
    onLost() {},
    close: () => (closed = true),
  }
  open({ transport: { ...transport, connect: () => clock.sleep(100).then(() => connection) } })
  await clock.advance(50)
  const stopped = scope.close()
  await clock.advance(100)
  assert.equal(closed, true)
  await stopped
})

test('Links rejects a master that is configured as a replica, and logs its name', async () => {
  const errors: unknown[] = []
  const { clock, transport, scope, open } = rig(['m:1'])
  await startStubMaster('m:1', { transport, clock })
  const links = open({ log: { ...silent, error: (_, facts) => errors.push(facts?.['error']) } })
  await clock.advance(50)
  assert.equal(links.get('m:1'), undefined)
  assert.match(String(errors[0]), /m:1 is a master: list it among the masters/)
  await scope.close()
})

test('Links logs a failed handshake as an error, once', async () => {
  const errors: string[] = []
  const { clock, transport, scope, open } = rig(['r:1'], `not ${SECRET}`)
  await startStubReplica({ address: 'r:1', at: headAt(1) }, { transport, clock })
  open({ log: { ...silent, error: (message) => errors.push(message) } })
  await clock.advance(5_000)
  assert.deepEqual(errors, ['replica rejected'])
  await scope.close()
})

test('a draining replica finishes a large response', async () => {
  const { clock, transport, scope, open } = rig(['r:1'])
  const replica = await startStubReplica({ address: 'r:1', at: headAt(1) }, { transport, clock })
  let left = 50
  const stream: ByteStream = {
    next: async () => (left-- > 0 ? [new Uint8Array(100_000)] : undefined),
    cancel() {},
  }
  replica.respond = () => ({ batch: false, items: [{ kind: 'streamed', stream }] })
  const links = open()
  await clock.advance(50)
  const request = { head: headAt(1), body: new Uint8Array(2), deadlineMs: 100 }
  const pending = links.get('r:1')?.request(request, new AbortController())
  await clock.advance(10)
  const outcome = await pending
  const item = outcome?.kind === 'response' ? outcome.response.items[0] : undefined
  assert.ok(item?.kind === 'streamed')
  replica.port.drain()
  await clock.advance(2_000)
  const body = collectBody({ body: item.stream })
  body.catch(() => {}) // checked below
  await clock.advance(1_000)
  assert.equal((await body).length, 5_000_000)
  await scope.close()
})

test('a rejected member does not determine the identity of the cluster', async () => {
  const { clock, transport, scope, open } = rig(['m:1'])
  await startStubMaster('m:1', { transport, clock })
  const links = open()
  await clock.advance(50)
  assert.equal(links.identity(), undefined)
  await scope.close()
})

test('a replica that was configured as a master is connected once it is configured as a replica', async () => {
  const { clock, transport, scope, open } = rig([])
  const directory = createDirectory({ replica: [], master: ['r:1'] })
  await startStubReplica({ address: 'r:1', at: headAt(1) }, { transport, clock })
  const links = open({ directory })
  await clock.advance(50)
  directory.set({ replica: ['r:1'], master: [] })
  await clock.advance(2_000)
  assert.equal(links.all('replica').length, 1)
  await scope.close()
})

test('Links reconnects with backoff to a member that disconnects right after each handshake', async () => {
  const { clock, transport, scope, open } = rig(['r:1'])
  await startStubReplica({ address: 'r:1', at: headAt(1) }, { transport, clock })
  let opened = 0
  const lose = (): void => {
    transport.cut('r:1')
    transport.heal('r:1')
  }
  open({
    onStatus() {
      opened++
      clock.after(1, lose)
    },
  })
  await clock.advance(10_000)
  assert.ok(opened > 5 && opened < 20, `${opened} times in ten seconds`)
  await scope.close()
})

test('the Links of all workers accept the same chain, whichever member each reaches first', async () => {
  const { clock, transport, scope, open } = rig([])
  for (const chainId of [1, 2])
    await startStubReplica({ address: `r${chainId}:1`, at: headAt(5), chainId }, { transport, clock })
  const main = open({ directory: createDirectory({ replica: ['r1:1'], master: [] }) })
  const identity = clock.sleep(50).then(() => main.identity() as Identity)
  const addresses = ['r1:1', 'r2:1']
  const workers = [addresses, addresses.toReversed()].map((replica) =>
    open({ identity, directory: createDirectory({ replica, master: [] }) }),
  )
  await clock.advance(200)
  for (const links of workers)
    assert.deepEqual(
      [links.identity()?.chainId, links.all('replica').map(({ address }) => address)],
      [1, ['r1:1']],
    )
  await scope.close()
})

test('a worker reads `pending` from the master that another worker has failed over to', async () => {
  const { clock, transport, scope, open } = rig([])
  const master = ['m1:1', 'm2:1']
  const links = open({ directory: createDirectory({ replica: [], master }) })
  let chosen: string | undefined
  const pendingMaster = { get: () => chosen, propose: (address: string) => void (chosen = address) }
  const [one, other] = master.map(() => new MasterSelector({ links, clock, pendingMaster }))
  await startStubMaster('m2:1', { transport, clock })
  await clock.advance(200)
  assert.equal(one?.atHead()[0]?.address, 'm2:1')
  await startStubMaster('m1:1', { transport, clock })
  await clock.advance(1_000)
  assert.deepEqual(
    other?.atHead().map(({ address }) => address),
    ['m2:1', 'm1:1'],
  )
  await scope.close()
})

test('Links passes on no event of a retired link that still has a request in flight', async () => {
  for (const isRetired of [false, true]) {
    const { clock, transport, scope, open } = rig([])
    const pending: PendingSource = {
      follow(reader) {
        reader.onTransactions({ stream: 1, offset: 0, transactions: [] })
        return { want() {}, stop() {} }
      },
    }
    const member = await startStubReplica({ address: 'r:1', at: headAt(1), pending }, { transport, clock })
    member.respond = () => new Promise(() => {})
    const directory = createDirectory({ replica: ['r:1'], master: [] })
    const names = ['onFeedEnd', 'onMove', 'onPending', 'onStatus']
    const events = new Set<string>()
    const links = open({
      directory,
      ...Object.fromEntries(names.map((name) => [name, () => events.add(name)])),
    })
    await clock.advance(50)
    const link = links.get('r:1') ?? assert.fail('not connected')
    void link.request({ head: headAt(1), body: new Uint8Array(1), deadlineMs: 5_000 }, new AbortController())
    if (isRetired) directory.set({ replica: [], master: [] })
    await clock.advance(50)
    events.clear()
    link.wantPending('hash')
    link.requestFeedEnd(1)
    member.moves.push({ position: 2, change: 'cut' })
    member.apply(headAt(2))
    await clock.advance(200)
    assert.equal(link.inFlight(), 1)
    assert.deepEqual([...events].sort(), isRetired ? [] : names)
    await scope.close()
  }
})
