/**
 * A host dies without a reset, and returns with its name at a new IP address. Every kind of connection between
 * Drover's processes must work again within 5 s, in virtual time.
 */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { aborted } from '#base/lib/abort.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { openScope } from '#base/lib/scope.ts'

import { startMember } from '#cluster/gossip/member.ts'
import { openExchange, serveExchange } from '#cluster/net/exchange.ts'
import { listenForServices } from '#cluster/net/listen.ts'
import { STATE_VERSIONS } from '#cluster/net/versions.ts'
import { createMasterClient } from '#replica/rpc/state-fetch/master-client.ts'
import { createBlockBuilder } from '#sim/client/block-builder.ts'
import { Consensus, SHALLOW } from '#sim/client/consensus.ts'
import { createGenesis } from '#sim/client/genesis.ts'
import { gatewayUrl, masterLinkAddress, SECRET } from '#sim/cluster/addresses.ts'
import { type Cluster, createCluster } from '#sim/cluster/cluster.ts'
import { createSimFixture } from '#sim/control/testing/fixture.ts'
import { createHttpClient } from '#sim/net/http.ts'
import { createNetwork } from '#sim/net/network.ts'
import { createTransport } from '#sim/net/transport.ts'
import { sendBatch } from '#sim/user/user.ts'
import { noopMeter } from '#sim/world/meter.ts'
import { SimProcess } from '#sim/world/process.ts'

const ACCOUNT = `0x${'1'.repeat(40)}` as const
const DEADLINE_MS = 5_000
/** Before the silence is noticed, while the peer is being probed, and long after it was given up. */
const DOWNTIMES_MS = [100, 2_500, 10_000]

function rig(t: TestContext) {
  const { world, incarnation } = createSimFixture(t)
  const network = createNetwork(world)
  const { clock } = incarnation
  const deps = { ...incarnation, secret: SECRET, transport: createTransport(incarnation, network) }
  const move = async (process: SimProcess, downMs: number): Promise<void> => {
    network.unplug(process.name)
    process.kill('loses its host')
    await clock.sleep(downMs)
    network.plugIn(process.name)
    process.start()
  }
  const within = async (what: string, isDone: () => boolean | Promise<boolean>): Promise<void> => {
    const startMs = clock.nowMs()
    while (!(await isDone()) && clock.nowMs() - startMs < DEADLINE_MS) await clock.sleep(50)
    assert.equal(world.violation(), undefined)
    assert.ok(clock.nowMs() - startMs < DEADLINE_MS, `${what} within ${DEADLINE_MS} ms`)
    t.diagnostic(`${what}: ${Math.round(clock.nowMs() - startMs)} ms`)
  }
  return { world, network, clock, deps, move, within }
}

/** Starts a master, a feed host, a replica, and three gateways with a control store, all with production timers. */
async function startCluster(t: TestContext) {
  const parts = rig(t)
  const { world, network, clock, deps } = parts
  const builder = createBlockBuilder(createGenesis())
  const chain = { blockMs: 2_000, clients: 1, reorg: 0, split: 0, missed: 0, finalize: 0.3, depths: SHALLOW }
  const consensus = new Consensus({ ...chain, fork: undefined }, builder, world)
  const cluster = createCluster(
    {
      ...{ gateways: 3, masters: 1, replicas: 1, streams: 2, isProduction: true, followNode: 'never' },
      ...{ heartbeatMs: 1_000, partBytesMax: 900_000, horizonBlocks: 9, localStores: [] },
      ...{ dishonesty: undefined, tries: undefined, offers: undefined },
      ...{ isAttached: false, dropsBlocks: false, losesPower: false, requestTimeMaxMs: 30_000 },
    },
    { world, network, consensus, builder },
  )
  cluster.start()
  consensus.start()
  await clock.sleep(8_000)
  const process = (name: string) => cluster.processes.find((one) => one.name === name) as SimProcess
  const read = (gateway: string) =>
    sendBatch(
      deps,
      { network, nowMs: clock.nowMs },
      [{ kind: 'balance', address: ACCOUNT, selector: 'latest' }],
      {
        minBlock: 0,
        isInBurst: false,
        gateway,
        isExplained: true,
      },
    )
  return { ...parts, cluster, process, read }
}

test('every gateway reads from a replica within 5 s of its return at a new address', async (t) => {
  const { cluster, process, move, within, read, clock } = await startCluster(t)
  for (const downMs of DOWNTIMES_MS) {
    await move(process('replica-0'), downMs)
    const isServed = async (gateway: string): Promise<boolean> => {
      const { outcome, route = '' } = await read(gateway)
      const hasResult = outcome.kind !== 'failed' && outcome.items.every((item) => !('error' in item))
      return hasResult && /sent to replica-0(?!.*master)/.test(route)
    }
    await within(`reads at the replica after ${downMs} ms down`, async () =>
      (await Promise.all(cluster.gateways.map(({ name }) => isServed(name)))).every(Boolean),
    )
    await clock.sleep(1_000)
  }
})

test('a read in flight at the last replica does not wait for its timeout when the host dies', async (t) => {
  const { network, deps, clock } = await startCluster(t)
  network.unplug('replica-0')
  network.unplug('master-0')
  const sentMs = clock.nowMs()
  const { body } = await createHttpClient(deps, network).request(gatewayUrl('gateway'), {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_getBalance', params: [ACCOUNT, 'latest'] }),
    timeoutMs: 60_000,
    responseBytesMax: 10_000,
  })
  assert.match(fromUtf8(body), /-32005/)
  assert.ok(clock.nowMs() - sentMs < 10_000)
})

/** Each kind of connection that is kept open: a server, followed by its callers. */
const KINDS: Record<string, (cluster: Cluster) => readonly (SimProcess | undefined)[]> = {
  'the feed host': ({ feed, masters, replicas }) => [feed, masters[0]?.process, replicas[0]?.process],
  'a master': ({ masters, gateways }) => [masters[0]?.process, ...gateways],
  'a Raft follower': ({ control }) => [
    control.members.find((one) => one !== control.leader()),
    control.leader(),
  ],
}

for (const [kind, processesOf] of Object.entries(KINDS))
  test(`the callers of ${kind} reconnect within 5 s of its return at a new address`, async (t) => {
    const { cluster, network, process, move, within, clock } = await startCluster(t)
    const [server = '', ...callers] = processesOf(cluster).map((one) => one?.name)
    for (const downMs of DOWNTIMES_MS) {
      await move(process(server), downMs)
      // A probe is a working connection too, so the dead ones must also be gone.
      await within(`reconnected after ${downMs} ms down`, () =>
        callers.every((caller) => {
          const count = (which?: 'working'): number =>
            network.connectionsOf(server, which).filter((one) => one === `${caller} ↔ ${server}`).length
          return count('working') > 0 && count() === count('working')
        }),
      )
      await clock.sleep(2_000)
    }
  })

test("the gateways' connections to a coordinator that keeps running are replaced", async (t) => {
  const { cluster, network, within, read, clock } = await startCluster(t)
  const index = cluster.gateways.findIndex((_, i) => cluster.runningGateway(i)?.status().group?.isCoordinator)
  const { name } = cluster.gateways[index] as SimProcess
  network.unplug(name)
  network.plugIn(name)
  await clock.sleep(1_500) // the leases have expired
  await within('all gateways serve', async () => {
    const exchanges = await Promise.all(cluster.gateways.map((gateway) => read(gateway.name)))
    return exchanges.every(({ route = '' }) => route.includes('sent to replica-0'))
  })
})

test("a replica's master client reconnects to a new address", async (t) => {
  const { process, move, within, deps, clock } = await startCluster(t)
  const call = createMasterClient(
    { name: 'test', masters: [masterLinkAddress('master-0')], secret: SECRET },
    { ...deps, chunks: createBufferPool(1 << 20) },
  )
  const responds = async (): Promise<boolean> => {
    let hasResponse = true
    await call('eth_blockNumber', [], { onUnavailable: () => void (hasResponse = false) })
    return hasResponse
  }
  await within('connected', responds)
  for (const downMs of DOWNTIMES_MS) {
    await move(process('master-0'), downMs)
    await within(`reconnected after ${downMs} ms down`, responds)
    await clock.sleep(1_000)
  }
})

test('a request for state ends within 5 s if its server has moved, and a new one succeeds', async (t) => {
  const { world, network, move, within, deps, clock } = rig(t)
  const server = new SimProcess('server', world, async (own) => {
    const services = { state: { versions: STATE_VERSIONS, secret: SECRET } }
    await listenForServices(
      'server:1',
      { name: 'server', services, about: () => new Uint8Array() },
      {
        ...own,
        logger: own.log,
        transport: createTransport(own, network),
        take: (connection) => serveExchange(connection, async (request) => request),
      },
    )
    await aborted(own.signal)
  })
  server.start()
  for (const downMs of DOWNTIMES_MS) {
    await clock.sleep(100)
    const exchange = await openExchange(
      { address: 'server:1', role: 'replica', name: 'r', secret: SECRET },
      deps,
      deps.signal,
    )
    assert.deepEqual(await exchange(Uint8Array.of(7)), Uint8Array.of(7))
    const moved = move(server, downMs)
    await within('failed', () =>
      exchange(Uint8Array.of(7)).then(
        () => false,
        (error) => error instanceof Fault,
      ),
    )
    await moved
  }
})

test('gossip members find a member again at its new address', async (t) => {
  const { world, network, move, within, clock } = rig(t)
  const names = ['a', 'b', 'c']
  const members = names.map(
    (name) =>
      new SimProcess(name, world, async (own) => {
        const contacts = names.filter((other) => other !== name).map((other) => `${other}:1`)
        await startMember(
          {
            listen: `${name}:1`,
            contacts,
            secret: SECRET,
            record: { name, role: 'replica', link: `${name}:1` },
          },
          { ...own, meter: noopMeter, transport: createTransport(own, network) },
          openScope(name),
        )
        await aborted(own.signal)
      }),
  )
  for (const member of members) member.start()
  // Which connection a member sends on depends on the order of the two names.
  for (const member of members)
    for (const downMs of DOWNTIMES_MS) {
      await clock.sleep(5_000)
      await move(member, downMs)
      await within(`${member.name} rejoined after ${downMs} ms down`, () => {
        const working = network.connectionsOf(member.name, 'working')
        const isClean = working.length === network.connectionsOf(member.name).length
        return isClean && names.every((other) => working.join().includes(other))
      })
    }
})
