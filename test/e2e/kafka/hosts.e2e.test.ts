/**
 * The clients of Kafka and etcd against three brokers and three members on simulated hosts, of which one at a time is lost.
 * `npm run test:chaos -- hosts-kafka` does the same to a whole cluster.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import type { Host } from '#test/chaos/hosts/host.ts'
import { HostNetwork, missingForNetwork } from '#test/chaos/hosts/network.ts'
import { type EtcdMember, etcdLeader, startEtcd, startKafka } from '#test/chaos/hosts/services.ts'
import { Broker } from '#cluster/feed/kafka/broker.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import type { Progress } from './hosts-client.ts'

const OPEN = { tlsAuthorities: undefined, sasl: undefined }
const TOPIC = 'drover.test.1.1'
const WAIT_MS = 60_000
/** The settings that docs/production/three-machines.md recommends. */
const FAST_FAILOVER = {
  'broker.session.timeout.ms': '3000',
  'broker.heartbeat.interval.ms': '500',
  'replica.lag.time.max.ms': '5000',
}
const missing = missingForNetwork()

test('the feed and the control store survive the loss of any one host', {
  ...(missing === undefined ? { ...needs('kafka', 'etcd'), ...FULL_SIZE_ONLY } : { skip: missing }),
  timeout: scaled(600_000),
}, async (t) => {
  await using network = await HostNetwork.open({
    h1: { zone: 'a' },
    h2: { zone: 'a' },
    h3: { zone: 'a' },
    user: { zone: 'a' },
  })
  const hosts = ['h1', 'h2', 'h3'].map((name) => network.host(name))
  const user = network.host('user')
  const brokers = await startKafka(hosts, FAST_FAILOVER)
  const members = await startEtcd(hosts)
  const progress = (): Progress => JSON.parse(readFileSync(join(user.dir, 'progress.json'), 'utf8'))
  const viewAt = async ({ address }: Host) => {
    const broker = new Broker(`${address}:9092`, OPEN)
    return broker.view(TOPIC).finally(() => broker.close())
  }
  const restart = async (i: number): Promise<void> => {
    members[i]?.start()
    await brokers[i]?.start()
  }
  /** Waits until values that were sent after this call have come back, and reports how long that took. */
  const resumed = async (fault: string): Promise<void> => {
    const startMs = performance.now()
    const before = await waitFor('the workload', WAIT_MS, progress)
    const took = async (what: string, isBack: () => boolean): Promise<string> => {
      await waitFor(`${what} after ${fault}`, WAIT_MS, () => isBack() || undefined)
      return `${what} ${Math.round(performance.now() - startMs)} ms`
    }
    const times = await Promise.all([
      took('the feed', () => progress().read > before.sent + 3),
      took('etcd', () => progress().watched > before.written + 3),
    ])
    t.diagnostic(`${fault}: ${times.join(', ')}`)
    assert.deepEqual(progress().violations, [])
  }
  /** Waits until all is well, makes the host of the topic's leader lead etcd too, and returns its index. */
  const leadingHost = async (): Promise<number> => {
    const { leader } = await waitFor('three replicas in sync', WAIT_MS, async () => {
      const [first, ...others] = (await Promise.all(hosts.map(viewAt))).map(({ topic }) => topic)
      const isAgreed = others.every(
        (topic) => topic?.leaderEpoch === first?.leaderEpoch && topic?.inSync.length === 3,
      )
      return isAgreed && first?.inSync.length === 3 && progress().unreachable.length === 0 ? first : undefined
    })
    const wanted = members[leader - 1] as EtcdMember
    await waitFor('the leader of etcd to move', WAIT_MS, async () => {
      const current = await etcdLeader(members)
      if (current !== wanted) await current.transferTo(wanted)
      return current === wanted || undefined
    })
    return leader - 1
  }
  const nameOf = (i: number): string => `h${(i % 3) + 1}`

  await hosts[0]?.kill()
  await network.isolate('h1')
  await waitFor(
    'h1 to be fenced',
    WAIT_MS,
    async () => (await viewAt(hosts[1] as Host)).addresses.size === 2 || undefined,
  )
  // Two addresses do not reveal the third broker.
  const lists = ['h1:9092,h2:9092', 'h1:2379,h2:2379,h3:2379']
  user.spawn([process.execPath, join(import.meta.dirname, 'hosts-client.ts'), ...lists, TOPIC], {
    log: join(user.dir, 'client.log'),
  })
  await resumed('a start without the first host')
  assert.equal((await viewAt(hosts[1] as Host)).topic?.replicas.length, 3)
  await network.heal()
  await restart(0)

  let i = await leadingHost()
  await network.drop(
    ...[1, 2].map((step) => ({ from: nameOf(i), to: nameOf(i + step), direction: 'both' as const })),
  )
  await resumed('the leader is cut off from its peers, but not from its clients')
  await network.heal()

  i = await leadingHost()
  await network.isolate(nameOf(i + 1), { direction: 'out' })
  await resumed('a follower is mute')
  await network.heal()

  i = await leadingHost()
  await network.isolate(nameOf(i))
  await hosts[i]?.kill()
  await resumed('the leader dies silently')
  const addresses = [`${nameOf(i)}:2379`, `${nameOf(i)}:9092`]
  await waitFor(
    'the table of peers',
    WAIT_MS,
    () => addresses.every((one) => progress().unreachable.includes(one)) || undefined,
  )
  await network.heal()
  await network.readdress(nameOf(i))
  await restart(i)

  // The host at the new address is now needed for a majority.
  i = await leadingHost()
  await hosts[i]?.kill()
  await resumed('the next leader is killed')
})
