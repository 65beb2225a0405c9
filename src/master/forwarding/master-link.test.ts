import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { silent } from '#base/io/logger.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { Listeners } from '#base/lib/listeners.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openLink } from '#cluster/link/client.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { startMasterLink } from './master-link.ts'
import { watchClient } from './watched-client.ts'

const secret = 'a secret that is long enough for the handshake'
const genesisHash = `0x${'ab'.repeat(32)}` as BlockHash
const IDENTITY = { cluster: 'test', chainId: 1337n, genesisHash, generation: 1, feed: '' }
const STATUS = {
  isDraining: false,
  applied: 0,
  decided: [],
  isDevNode: false,
  clientNumber: 0,
  behind: 0,
  leader: undefined,
  conditions: [],
}

test("a master's handshake says for how long its node has been available", async () => {
  const clock = createVirtualClock()
  const deps = { clock, transport: createMemoryTransport(clock), random: createPrng(1), log: silent }
  const node = { isConnected: false, isMaintained: false }
  const changes = new Listeners()
  const unused = () => assert.fail('no call reaches the node')
  const client = { call: unused, request: unused, run: unused, connected: () => node.isConnected }
  const now = () => ({ ...STATUS, isMaintained: node.isMaintained })

  await using scope = openScope('master')
  startMasterLink(
    { id: 'm', link: 'm:1', secret, forwardedCallsMax: 32 },
    {
      ...deps,
      statusSource: {
        joined: Promise.resolve(IDENTITY),
        now,
        onChange: (changed) => changes.add(() => changed()),
      },
      client: watchClient(client, clock),
      metrics: createMasterMetrics(createMeterRegistry()),
    },
    scope,
  )

  /** Changes the node, and returns the age in seconds that a gateway learns three seconds later. */
  const ageAfter = async (change: Partial<typeof node>): Promise<number> => {
    Object.assign(node, change)
    changes.notify()
    await clock.advance(3_000)

    const events = { onOpen() {}, onStatus() {}, onFeedEnd() {}, chunks: createBufferPool(0) }
    const opening = openLink({ address: 'm:1', name: 'g', secret }, { ...deps, ...events })
    await clock.advance(10)
    const link = await opening
    link.close()
    return Math.round((link.member.clientAgeMs ?? Number.NaN) / 1_000)
  }

  assert.equal(await ageAfter({}), 0)
  assert.equal(await ageAfter({ isConnected: true }), 3)
  assert.equal(await ageAfter({}), 6)
  assert.equal(await ageAfter({ isMaintained: true }), 0)
  assert.equal(await ageAfter({ isMaintained: false }), 3)
})
