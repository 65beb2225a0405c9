/** Tests a gateway's main thread together with several workers. The test decides when each receives its messages. */
import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { silent } from '#base/io/logger.ts'
import { bodyToBytes } from '#base/io/net/http.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createDirectory } from '#cluster/link/directory.ts'
import '#test/support/wasm.ts'
import { startGatewayWorker } from './gateway.ts'
import { DurableHead } from './head/durable-head.ts'
import { connectWorker, startGatewayMain } from './main.ts'
import { GATEWAY_DEFAULTS } from './testing/defaults.ts'
import { GROUP_SETTINGS, LIMITS, requestOf, rpc } from './testing/harness.ts'
import { createMemoryStore } from './testing/memory-store.ts'
import { headAt, SECRET, startStubReplica } from './testing/stub-replica.ts'

const SETTINGS = { ...GATEWAY_DEFAULTS, ...LIMITS, id: 'g', secret: SECRET }
const READ = rpc('eth_getBalance', [`0x${'11'.repeat(20)}`, 'latest'])

async function openGateway({ isInGroup, dir }: { readonly isInGroup: boolean; readonly dir?: string }) {
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  const scope = openScope('test')
  const replica = await startStubReplica({ address: 'r:1', at: headAt(5) }, { transport, clock })
  const directory = createDirectory({ replica: ['r:1'], master: [] })
  const deps = {
    clock,
    transport,
    directory,
    random: createPrng(1),
    log: silent,
    meter: createMeterRegistry(),
  }

  const sharing = { settings: { ...GROUP_SETTINGS, listen: 'g:1' }, control: createMemoryStore() }
  const durableHead =
    dir === undefined
      ? undefined
      : await DurableHead.open({ disk: createDisk(dir), clock, log: silent, scope })
  const main = startGatewayMain(
    SETTINGS,
    { ...deps, durableHead, sharing: isInGroup ? sharing : undefined },
    scope,
  )

  const startWorker = () => {
    const state = { isDeaf: false, messages: 0 }
    const deliver = (receive: () => void): void => {
      state.messages++
      if (!state.isDeaf) void Promise.resolve().then(receive)
    }
    const port = connectWorker(main, { toMain: deliver, toWorker: deliver })
    const gateway = startGatewayWorker(SETTINGS, { ...deps, main: port }, scope)
    const head = async (): Promise<unknown> => {
      const response = gateway.handle(requestOf(READ))
      await clock.advance(50)
      return JSON.parse(fromUtf8(bodyToBytes(await response))).result
    }
    return { state, head }
  }
  const workers = [startWorker(), startWorker()] as const
  await clock.advance(2_000)

  return {
    clock,
    replica,
    workers,
    startWorker,
    meter: deps.meter,
    async [Symbol.asyncDispose]() {
      const closed = scope.close()
      await clock.advance(5_000)
      await closed
    },
  }
}

for (const [kind, isInGroup] of [
  ['a standalone gateway', false],
  ['a member of a group', true],
] as const) {
  test(`${kind} moves its head without a worker, which then serves the new one`, async () => {
    await using gateway = await openGateway({ isInGroup })
    const [quick, deaf] = gateway.workers
    deaf.state.isDeaf = true

    gateway.replica.apply(headAt(6))
    await gateway.clock.advance(10)

    assert.deepEqual([await quick.head(), await deaf.head()], [106, 106])
    assert.match(gateway.meter.render(), /^drover_gateway_head_updates_total 2$/m)
  })

  test(`a new worker of ${kind} serves the current head from its first request`, async () => {
    await using gateway = await openGateway({ isInGroup })
    gateway.replica.apply(headAt(6))
    await gateway.clock.advance(10)

    assert.equal(await gateway.startWorker().head(), 106)
  })

  test(`the threads of ${kind} exchange no messages while it is idle`, async () => {
    await using gateway = await openGateway({ isInGroup })
    const count = (): number[] => gateway.workers.map(({ state }) => state.messages)
    const before = count()

    await gateway.clock.advance(10_000)

    assert.deepEqual(count(), before)
  })
}

for (const isInGroup of [false, true])
  test(`workers serve the restored head after a restart on an idle chain, ${isInGroup ? 'in a group' : 'standalone'}`, async () => {
    using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-'))

    for (const run of ['first', 'second']) {
      await using gateway = await openGateway({ isInGroup, dir: dir.path })
      for (const worker of gateway.workers) assert.equal(await worker.head(), 105, `the ${run} run`)
    }
  })
