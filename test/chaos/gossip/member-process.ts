/**
 * Child process of `npm run test:chaos -- gossip`: runs the production gossip member on real sockets, without
 * any other role, and executes commands that the parent sends over IPC.
 */
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { createPrng } from '#base/lib/prng.ts'
import { toHex } from '#base/lib/bytes.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createTransport } from '#base/io/node/net/transport.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { type Fields, silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openScope } from '#base/lib/scope.ts'
import { aggregate, holders } from '#cluster/gossip/membership/query-results.ts'
import { trending, trendOf } from '#cluster/gossip/membership/trending.ts'
import { type Member, startMember } from '#cluster/gossip/member.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'

/** The member's view of the cluster, sent to the parent whenever it changes. */
export interface View {
  readonly alive: readonly string[]
  readonly failing: readonly string[]
  readonly trends: number
}
export type Commands = typeof commands

const n = Number(process.argv[2])
const meter = createMeterRegistry()
const real = createClock()
const settingsAtMs: Record<string, number> = {}
let aheadMs = 0
let member: Member

/** Reads a monotonic clock that all processes on the machine share. */
const machineMs = (): number => Number(process.hrtime.bigint()) / 1e6
const count = (name: string): number =>
  Number(new RegExp(`^drover_gossip_${name} (.*)`, 'm').exec(meter.render())?.[1])

const commands = {
  loaded: () => true,
  async listen(host: string, contacts: string[]) {
    const clock = { ...real, nowMs: () => real.nowMs() + aheadMs, wallMs: () => real.wallMs() + aheadMs }
    const log = {
      ...silent,
      info: (_: string, fields?: Fields) => void (settingsAtMs[String(fields?.['value'])] = machineMs()),
    }
    const record = {
      name: `${n}`,
      role: 'replica',
      cluster: 'chaos',
      state: n % 2 === 0 ? 'full' : undefined,
    } as const
    member = await startMember(
      {
        listen: `${host}:0`,
        contacts,
        secret: 'the secret of this run',
        record,
        healthReport: () => ({ head: n, generation: 3, load: n }),
      },
      { transport: createTransport(), clock, random: createRandom(), log, meter },
      openScope('member'),
    )
    reportViews()
    return member.membership.self
  },
  set(value: string) {
    const atMs = machineMs()
    member.set('avoid', value)
    return atMs
  },
  vote: (against: string) => member.failureDetector.vote(against),
  async query(above: number) {
    const responses = await member.query(2_000)
    const known = member.membership.members()
    return {
      holders: holders(known, responses, { above, generation: 3 }).map(({ owner }) => owner),
      sum: aggregate(known, responses, 'load')?.sum,
    }
  },
  trend() {
    const prng = createPrng(n)
    const counted = (names: string[]) => new Map(names.map((name) => [name, prng.between(1, 999)]))
    const contracts = Array.from({ length: 40 }, (_, i) => toHex(createPrng(i + n).bytes(20)))
    member.membership.setFact(
      'trend',
      trendOf({ methods: counted(Object.keys(METHODS)), contracts: counted(contracts) }),
    )
  },
  /** Pauses this process with SIGSTOP. When it resumes, its clocks are one hour ahead. */
  sleep() {
    process.kill(process.pid, 'SIGSTOP')
    aheadMs += 3_600_000
  },
  report: () => ({
    settingsAtMs,
    neighbours: member.taskDeps.gossip.node.peers.active,
    sentBytes: count('sent_bytes_total'),
    copies: count('full_syncs_total'),
    tableBytes: member.membership.table.bytes,
    cpuMs: (process.cpuUsage().user + process.cpuUsage().system) / 1_000,
  }),
  trending: () => JSON.stringify(trending(member.membership.members())),
}

function reportViews(): void {
  let lastSent = ''
  member.watch(() => {
    const known = member.membership.members()
    const those = (wanted: string): string[] =>
      known.flatMap(({ owner, health }) => (health === wanted ? owner : []))
    const view: View = {
      alive: those('alive'),
      failing: those('failing'),
      trends: known.filter(({ facts }) => facts.trend).length,
    }
    if (JSON.stringify(view) !== lastSent) process.send?.({ view })
    lastSent = JSON.stringify(view)
  })
}

installPrebuiltWasm()
process.on('disconnect', () => process.exit())
process.on('message', ({ id, name, args }: { id: number; name: keyof Commands; args: never[] }) => {
  void Promise.resolve((commands[name] as (...args: never[]) => unknown)(...args)).then((result) =>
    process.send?.({ id, result }),
  )
})
