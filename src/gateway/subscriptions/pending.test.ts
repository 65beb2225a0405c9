import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { createPrng } from '#base/lib/prng.ts'
import { createDirectory } from '#cluster/link/directory.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openScope } from '#base/lib/scope.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { startMasterLink } from '#master/forwarding/master-link.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { createPendingSource } from '#master/pending/source.ts'
import { PENDING_BATCH_MAX } from '#cluster/link/codec/master-status.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import { Links } from '#gateway/routing/links.ts'
import { block, SECRET } from '#gateway/testing/stub-replica.ts'
import { createPending } from './pending.ts'

const hashOf = (n: number): Hex => `0x${n.toString(16).padStart(64, '0')}`

/** Connects gateways over production links to two masters, whose nodes announce what the test specifies. */
async function rig() {
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  const scope = openScope('test')
  const masters = ['master-0:1', 'master-1:1'].map((address) => startMaster(address))
  await clock.advance(10)
  return { clock, transport, scope, masters, startGateway }

  function startMaster(address: string) {
    const meter = createMeterRegistry()
    const metrics = createMasterMetrics(meter)
    let onHash: ((hash: Hex) => void) | undefined
    const pending = createPendingSource(
      async ({ onSubscribed, onTransaction }, signal) => {
        onHash = onTransaction
        onSubscribed()
        signal.addEventListener('abort', () => (onHash = undefined))
      },
      { clock, metrics, random: createPrng(address) },
      (task) => scope.spawn('listen', task),
    )
    const identity = { cluster: 'test', chainId: 1337n, genesisHash: block(0).hash, generation: 1, feed: '' }
    const facts = {
      isDraining: false,
      applied: 0,
      decided: [],
      isMaintained: false,
      isDevNode: false,
      clientNumber: 100,
      behind: 0,
      leader: undefined,
      conditions: [],
    }
    startMasterLink(
      { id: address, link: address, secret: SECRET, forwardedCallsMax: 32 },
      {
        statusSource: { joined: Promise.resolve(identity), now: () => facts, onChange: () => () => {} },
        client: {
          request: () => assert.fail('only announcements are tested'),
          call: () => assert.fail('only announcements are tested'),
          connected: () => true,
          run: async () => {},
          isSilent: () => false,
        },
        transport,
        clock,
        random: createPrng(address),
        log: silent,
        metrics,
        pending,
      },
      scope,
    )
    return {
      address,
      isListening: () => onHash !== undefined,
      announce(...numbers: readonly number[]) {
        for (const n of numbers) onHash?.(hashOf(n))
      },
    }
  }
  async function startGateway() {
    const life = openScope('gateway')
    const pending = createPending({ clock, metrics: createGatewayMetrics(createMeterRegistry()) })
    new Links(
      { gateway: 'g1', secret: SECRET },
      {
        transport,
        clock,
        random: createPrng('g1'),
        log: silent,
        chunks: createBufferPool(1 << 20),
        directory: createDirectory({ replica: [], master: masters.map(({ address }) => address) }),
      },
      life,
    ).connect({
      onStatus: pending.linked,
      onPending: pending.receive,
      onFeedEnd: () => {},
      onLost: pending.lost,
    })
    await clock.advance(150)
    const received: number[] = []
    const want = (): (() => void) =>
      pending.subscribe('hash', (some) => received.push(...some.map(({ hash }) => Number(hash))))
    return { life, pending, received, want }
  }
}

test('subscribers get a transaction once from two nodes, again after a reorg, and only while subscribed', async () => {
  const { clock, scope, masters, startGateway } = await rig()
  const [one, other] = masters as [(typeof masters)[0], (typeof masters)[0]]
  const { want, received } = await startGateway()
  assert.ok(!one.isListening())
  const leave = want()
  await clock.advance(20)
  one.announce(1, 2)
  await clock.advance(20)
  other.announce(2, 3, 1)
  await clock.advance(20)
  assert.deepEqual(received, [1, 2, 3])
  // A reorg removed transaction 2 from the chain.
  other.announce(2)
  one.announce(2)
  await clock.advance(20)
  assert.deepEqual(received, [1, 2, 3, 2])
  leave()
  await clock.advance(20)
  one.announce(4)
  await clock.advance(20)
  assert.deepEqual(received, [1, 2, 3, 2])
  await scope.close()
})

test('a restarted gateway receives the transactions that it missed, with their age', async () => {
  const { clock, scope, masters, startGateway } = await rig()
  const killed = await startGateway()
  killed.want()
  await clock.advance(20)
  await killed.life.close()
  masters[1]?.announce(7)
  await clock.advance(5_000)
  const { want, received, pending } = await startGateway()
  want()
  await clock.advance(20)
  assert.deepEqual(received, [7])
  const ageMs = clock.nowMs() - (pending.from(0)[0]?.atMs ?? 0)
  assert.ok(ageMs > 5_000 && ageMs < 5_500, `${ageMs}`)
  await scope.close()
})

test('a stalled master delays only the calls in the first half second of a subscription', async () => {
  const { clock, transport, scope, startGateway } = await rig()
  const { want, pending } = await startGateway()
  transport.stall('master-1:1')
  want()
  await clock.advance(400)
  assert.notEqual(pending.whenStarted(), undefined)
  await clock.advance(100)
  assert.equal(pending.whenStarted(), undefined)
  await scope.close()
})

test('a burst of announcements that exceeds one batch arrives whole', async () => {
  const { clock, scope, masters, startGateway } = await rig()
  const { want, received } = await startGateway()
  want()
  await clock.advance(20)
  masters[0]?.announce(...Array.from({ length: PENDING_BATCH_MAX + 500 }, (_, n) => n))
  await clock.advance(20)
  assert.equal(received.length, PENDING_BATCH_MAX + 500)
  await scope.close()
})
