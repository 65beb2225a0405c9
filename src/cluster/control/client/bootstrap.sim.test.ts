import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { startControlMember } from '#cluster/control/server/control.ts'
import { recoverMemberId } from '#cluster/control/server/disk/data-dir.ts'
import { defaultSettings } from '#cluster/control/server/settings.ts'
import { createSimFixture } from '#sim/control/testing/fixture.ts'
import { createNetwork } from '#sim/net/network.ts'
import { createTransport } from '#sim/net/transport.ts'
import { checksum } from '#base/lib/crc32c.ts'
import { createSimDisk } from '#sim/storage/disk.ts'
import { SimProcess } from '#sim/world/process.ts'
import { type BootstrapDeps, identifyMember, maintainMembership } from './bootstrap.ts'
import { openControlClient } from './client.ts'
import { ConnectionPool } from './connections.ts'
import type { Topology } from './requests.ts'

const CALL = { role: 'operator', name: 'test', secret: undefined } as const
const addressOf = (n: number): string => `127.0.0.1:${n}`

function createGateways(t: TestContext, seed: number) {
  const { world, incarnation } = createSimFixture(t, seed)
  const network = createNetwork(world)
  const disks = new Map<number, ReturnType<typeof createSimDisk>>()
  const running = new Map<number, SimProcess>()
  let created = 0
  let starts = 0
  let rolls = 0
  const stop = (n: number): void => running.get(n)?.kill('is stopped')
  const start = (n: number, list: readonly number[]): void => {
    stop(n)
    const disk = disks.get(n) ?? createSimDisk(world.random.child(`disk ${starts}`))
    const process = new SimProcess(`gateway ${n}, start ${++starts}`, world, async (own) => {
      const deps = { ...own, checksum, disk: disk.open(own), transport: createTransport(own, network) }
      const pool = new ConnectionPool(() => CALL, deps)
      const ask: BootstrapDeps['ask'] = (address, request) => pool.request(address, request, 500)
      const candidate = { address: addressOf(n), listed: list.map(addressOf) }
      const identity = await identifyMember(
        { ...candidate, storedId: await recoverMemberId(deps) },
        { ...deps, ask },
        own.signal,
      )
      created += identity.initialMembers.length
      await startControlMember(
        {
          ...defaultSettings,
          ...identity,
          snapshotAfterBytes: 1e6,
          sizeBytesMax: 1e6,
          listen: candidate.address,
          secret: undefined,
        },
        { ...deps, isShortOfMemory: () => false, afterPoll: (work) => void Promise.resolve().then(work) },
      )
      await maintainMembership(
        { ...candidate, id: identity.id },
        { ...deps, ask, onSettled() {} },
        own.signal,
      )
    })
    disks.set(n, disk)
    running.set(n, process)
    process.start()
  }
  /** Starts or restarts the listed gateways in a random order, and waits until the voters are these. */
  const roll = async (list: readonly number[], voters: readonly number[]): Promise<void> => {
    const order = list.map((n) => [world.random.unit(), n] as const).sort(([a], [b]) => a - b)
    for (const [delay, n] of order) {
      start(n, list)
      await incarnation.clock.sleep(1_000 * delay)
    }
    const client = openControlClient(
      { timeoutMs: 10_000, attemptMs: 500, addresses: list.map(addressOf), call: CALL },
      { ...incarnation, transport: createTransport(incarnation, network) },
    )
    const votersIn = ({ members }: Topology) =>
      members
        .map(({ address, as, isResponsive }) =>
          as === 'voter' && isResponsive ? address : `${as} ${address}`,
        )
        .sort()
    let found: string[] = []
    for (let tries = 0; tries < 30 && found.join() !== voters.map(addressOf).join(); tries++) {
      await incarnation.clock.sleep(500)
      found = votersIn(await client.admin({ kind: 'members' }))
    }
    assert.deepEqual(found, voters.map(addressOf), `seed ${seed}`)
    if (++rolls === 1) await client.write([{ key: 'first', value: 'kept' }])
    assert.equal((await client.get('first'))?.value, 'kept')
    assert.equal(created, 1, `seed ${seed}`)
    client.close()
  }
  /** Leaves what a new gateway does if nobody can dial it: a learner that never responds. */
  const abandonLearner = async (n: number, replaced: number, list: readonly number[]): Promise<void> => {
    const client = openControlClient(
      { timeoutMs: 5_000, attemptMs: 500, addresses: list.map(addressOf), call: CALL },
      { ...incarnation, transport: createTransport(incarnation, network) },
    )
    const members = async () => (await client.admin({ kind: 'members' })).members
    const { id } = (await members()).find(({ address }) => address === addressOf(replaced)) ?? assert.fail()
    const assignments = [
      { id: 99, as: 'voter', address: addressOf(n) },
      { id, as: 'removed' },
    ] as const
    await assert.rejects(client.admin({ kind: 'changeMembers', assignments }))
    assert.equal((await members()).find((member) => member.id === 99)?.as, 'learner')
    client.close()
  }
  return { start, stop, roll, abandonLearner, disks, clock: incarnation.clock, created: () => created }
}

test('gateways keep one store while the list grows, is reordered, and loses a machine, a disk and an address', async (t) => {
  const { roll, stop, disks } = createGateways(t, 1)
  await roll([7], [7])
  // The new gateways are a majority of the list, and one of them has the lowest address.
  await roll([5, 6, 7], [5, 6, 7])
  await roll([2, 3, 4, 7, 6, 5], [5, 6, 7])
  for (const n of [3, 4, 6]) stop(n)
  await roll([2, 5, 7], [2, 5, 7])
  stop(2)
  disks.delete(2)
  await roll([2, 5, 7], [2, 5, 7])
  stop(7)
  disks.set(8, disks.get(7) ?? assert.fail())
  await roll([2, 5, 8], [2, 5, 8])
})

for (const [where, n] of [
  ['the same', 7],
  ['a new', 8],
] as const)
  test(`a gateway at ${where} address replaces a lost voter after its first attempt to join has failed`, async (t) => {
    const { roll, stop, disks, abandonLearner } = createGateways(t, 5)
    await roll([5, 6, 7], [5, 6, 7])
    stop(7)
    disks.delete(7)
    await abandonLearner(n, 7, [5, 6])
    await roll([5, 6, n], [5, 6, n])
  })

test('the only member of a store may move to another address as the cluster grows', async (t) => {
  const { roll, stop, disks } = createGateways(t, 2)
  await roll([1], [1])
  stop(1)
  disks.set(4, disks.get(1) ?? assert.fail())
  await roll([2, 3, 4], [2, 3, 4])
})

test('new gateways create no store while a listed gateway is down, because it may have one', async (t) => {
  const { roll, start, stop, clock, created } = createGateways(t, 3)
  await roll([7], [7])
  stop(7)
  for (const n of [5, 6]) start(n, [5, 6, 7])
  await clock.sleep(10_000)
  assert.equal(created(), 1)
  await roll([5, 6, 7], [5, 6, 7])
})

test('a store is created after the gateway that should have created it was removed from the list', async (t) => {
  const { roll, start, stop, clock } = createGateways(t, 4)
  for (const n of [5, 6]) start(n, [4, 5, 6])
  await clock.sleep(3_000)
  for (const n of [5, 6]) stop(n)
  await roll([5, 6, 7], [5, 6, 7])
})
