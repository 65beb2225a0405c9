/**
 * A test cluster of gossip members on a virtual clock, over an in-memory network that can be partitioned.
 * Member n listens at `unix:mn`.
 */
import { Fault } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { Clock } from '#base/io/clock.ts'
import { type Fields, silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { Connection, Listener, Transport } from '#base/io/net/transport.ts'
import { openScope } from '#base/lib/scope.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { createVirtualClock, type VirtualClock } from '#base/io/testing/virtual-clock.ts'
import { type Member, type MemberSettings, startMember } from '#cluster/gossip/member.ts'

export interface TestMember {
  readonly member: Member
  readonly address: string
  readonly errors: readonly string[]
  readonly warnings: readonly string[]
  readonly signal: AbortSignal
  /** Returns the value of the metric `drover_gossip_<metric>`. */
  count(metric: string): number
  /** Advances the member's clocks, as after a long pause. */
  jump(ms: number): void
  stop(): Promise<void>
}

/** Creates an empty cluster, whose members are started with `start` or `startMany`. */
export function createTestCluster(seed: number | string = 1) {
  const clock = inBatches(createVirtualClock())
  const network = createMemoryTransport(clock)
  const random = createPrng(seed)

  let isolated: readonly string[] = []
  const connections: { readonly from: string; readonly to: string; readonly connection: Connection }[] = []
  const isCut = (from: string, to: string): boolean => isolated.includes(from) !== isolated.includes(to)
  const transportOf = (from: string): Transport => ({
    listen: network.listen,
    async connect(to, options) {
      if (isCut(from, to)) throw new Fault('net/unreachable', `cannot reach ${to}`)
      const connection = await network.connect(to, options)
      connections.push({ from, to, connection })
      return connection
    },
  })

  /** Starts member `n`, whose clocks run `aheadMs` ahead of the cluster's. */
  const start = async (
    n: number,
    settings: Partial<MemberSettings> = {},
    aheadMs = 0,
  ): Promise<TestMember> => {
    const address = `unix:m${n}`
    const scope = openScope('member')
    const meter = createMeterRegistry()
    const own: Clock = {
      ...clock,
      nowMs: () => clock.nowMs() + aheadMs,
      wallMs: () => clock.wallMs() + aheadMs,
    }

    const errors: string[] = []
    const warnings: string[] = []
    const log = {
      ...silent,
      error(_: string, fields?: Fields): void {
        errors.push(JSON.stringify(fields))
      },
      warn(message: string): void {
        warnings.push(message)
      },
    }

    const record = { name: `r${n}`, role: 'replica', link: `unix:link${n}` }
    network.delay(address, 1)
    const member = await startMember(
      {
        listen: address,
        contacts: ['unix:m0'],
        secret: undefined,
        record,
        healthReport: () => ({ head: n, load: 10 }),
        ...settings,
      },
      { transport: transportOf(address), clock: own, random, log, meter },
      scope,
    )

    return {
      member,
      address,
      errors,
      warnings,
      signal: scope.signal,
      stop: () => scope.close(),
      count: (metric) => Number(new RegExp(`^drover_gossip_${metric} (.*)`, 'm').exec(meter.render())?.[1]),
      jump(ms) {
        aheadMs += ms
      },
    }
  }

  return {
    clock,
    network,
    random,
    start,

    /** Starts members 0 to `count` − 1 together, and runs the clock for two seconds. */
    async startMany(count: number): Promise<[TestMember, TestMember, TestMember, ...TestMember[]]> {
      const all = await Promise.all(Array.from({ length: count }, (_, n) => start(n)))
      await clock.advance(2_000)
      return all as never
    },

    /** Forwards the connections to one address to another, like a mapped port. */
    forward(from: string, to: string): Promise<Listener> {
      const relay = async (near: Connection): Promise<void> => {
        const far = await network.connect(to, { timeoutMs: 1 })
        near.onMessage((message) => far.send(message))
        near.onLost(() => far.close())
        far.onMessage((message) => near.send(message))
        far.onLost(() => near.close())
      }
      return network.listen(from, (near) => void relay(near).catch(() => near.close()))
    },

    /** Partitions these members from all others. An empty list heals the partition. */
    partition(members: readonly TestMember[]): void {
      isolated = members.map(({ address }) => address)
      for (const { from, to, connection } of connections) if (isCut(from, to)) connection.close()
    },
  }
}

/**
 * Batches timers that are due in the same millisecond, because the virtual clock is slow to settle promises
 * after each timer.
 */
function inBatches(clock: VirtualClock): VirtualClock {
  const batches = new Map<number, Set<() => void>>()
  const after: Clock['after'] = (delayMs, callback) => {
    const atMs = Math.ceil(clock.nowMs() + delayMs)
    const batch = batches.get(atMs) ?? new Set()
    if (!batches.has(atMs)) {
      clock.after(atMs - clock.nowMs(), () => {
        if (batches.delete(atMs)) batch.forEach((due) => due())
      })
    }

    batch.add(callback)
    batches.set(atMs, batch)
    return { cancel: () => batch.delete(callback) }
  }
  return { ...clock, after }
}
