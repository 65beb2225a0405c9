import assert from 'node:assert/strict'
import test from 'node:test'
import type { ClusterStatus } from '#cluster/status/contract.ts'
import type { GatewayReport } from '#cluster/status/gateway-report.ts'
import type { MemberReport } from '#cluster/status/reports/member-report.ts'
import { type CutCluster, observe } from '#cluster/status/testing/cut-cluster.ts'
import { ViewModel } from './view-model.ts'

/** The clock of each role is off by this much. */
const SKEW_MS: Readonly<Record<string, number>> = { master: 3_600_000, gateway: 77_000 }

/** A cluster that has produced the blocks a1 to a5, one per second, and reports to a view model. */
class Cluster {
  at = 0
  faults: CutCluster = {}
  cpuSeconds = 0
  leader = 'm1'
  stampedMs = 2_000
  headsKept = 16
  #model = new ViewModel()
  readonly #blocks: { number: number; hash: string; parent: string; at: number; isPublished: boolean }[] = []

  constructor() {
    for (let n = 1; n <= 5; n++) this.block(`a${n}`, `a${n - 1}`)
  }

  /** Produces a block. Unless it is withheld, it is published after 20 ms, applied after 30 and served after 40. */
  block(hash: string, parent: string, fate?: 'withheld'): ClusterStatus {
    this.produce(hash, parent, fate)
    return this.collect(0)
  }

  /** Like `block`, without a report. */
  produce(hash: string, parent: string, fate?: 'withheld'): void {
    this.at += 1_000
    this.#blocks.push({ number: Number(hash.slice(1)), hash, parent, at: this.at, isPublished: !fate })
  }

  restartDashboard(): void {
    this.#model = new ViewModel()
  }

  collect(afterMs: number): ClusterStatus {
    this.at += afterMs
    const { names, reportOf } = observe(this.faults)
    const reports = names.flatMap((name) =>
      this.faults.stopped?.includes(name) ? [] : this.#timed(reportOf(name)),
    )
    return this.#model.update({ reports, unheard: [] }, this.at + 100).status
  }

  #timed(report: MemberReport): MemberReport {
    const now = this.at + 50
    const skew = SKEW_MS[report.role] ?? 0
    const heads = this.#blocks
      .flatMap((block) => (block.isPublished ? { ...block, ageMs: now - block.at - 40 } : []))
      .reverse()
      .slice(0, this.headsKept)
    const head = { ...(heads[0] ?? assert.fail()), ageSeconds: 0 }
    const gateway: GatewayReport | undefined = report.gateway && {
      ...report.gateway,
      head,
      heads,
      leader: this.leader,
      applied: heads.toReversed().map(({ hash, ageMs }) => ({ hash, agesMs: { r1: ageMs + 10 } })),
      masters: report.gateway.masters.map((line) => ({ ...line, head: this.#blocks.at(-1)?.number ?? 0 })),
      replicas: report.gateway.replicas.map((line) => ({ ...line, phaseSeconds: 2 })),
    }
    // m2 lags, and has only the first blocks.
    const blocks = this.#blocks
      .slice(0, report.name === 'm1' ? undefined : 2)
      .map(({ at, isPublished, ...block }) => ({
        ...block,
        transactions: 3,
        timestampMs: this.stampedMs * block.number,
        seenAt: at + skew,
        ...(isPublished && report.name === 'm1' && { published: { at: at + skew + 20, bytes: 900 } }),
      }))
    const counters = { cpuSeconds: this.cpuSeconds, memoryBytes: 9 }
    return {
      ...report,
      gateway,
      counters,
      wallMs: now + skew,
      ageMs: 50,
      ...(report.role === 'master' && { blocks, feedHead: head.number }),
    }
  }
}

const textsOf = ({ events }: ClusterStatus): string[] => events.map(({ text }) => text)

test('the view model tracks a block from the node to the served head, whatever the clocks say', () => {
  const { blocks, verdict, chain, served, events } = new Cluster().collect(0)
  assert.deepEqual(blocks.at(-1), {
    number: 5,
    hash: 'a5',
    transactions: 3,
    firstSeenAt: 5_000,
    published: { at: 5_020, by: 'm1', bytes: 900 },
    applied: { r1: 5_030 },
    servedAt: 5_040,
    replaced: false,
  })
  assert.deepEqual([verdict.title, chain.blockTimeMs, served?.number, events], ['Healthy', 2_000, 5, []])
})

test('a block that the gateways no longer remember gets no time from a later one', () => {
  for (const isNew of [true, false]) {
    const cluster = new Cluster()
    cluster.headsKept = 3
    for (let n = 6; n <= 14; n++) cluster.produce(`a${n}`, `a${n - 1}`)
    if (isNew) cluster.restartDashboard()
    const { blocks } = cluster.collect(0)
    assert.deepEqual(
      blocks.map(({ number }) => number),
      [...(isNew ? [] : [1, 2, 3, 4, 5]), 12, 13, 14],
    )
    for (const { firstSeenAt, applied, servedAt } of blocks)
      assert.deepEqual([applied['r1'], servedAt], [firstSeenAt + 30, firstSeenAt + 40])
  }
})

test('blocks that arrive together do not make the block time zero', () => {
  const cluster = new Cluster()
  cluster.stampedMs = 0
  cluster.restartDashboard()
  for (let n = 6; n <= 14; n++) {
    cluster.at -= 1_000
    cluster.produce(`a${n}`, `a${n - 1}`)
  }
  assert.notEqual(cluster.collect(0).chain.blockTimeMs, 0)
})

test('a lost replica is shown as down from its last message until it recovers', () => {
  const cluster = new Cluster()
  cluster.faults = { stopped: ['r2'] }
  const { verdict } = cluster.collect(2_000)
  assert.deepEqual([verdict.title, verdict.since], ['Replica r2 is down', 5_100])
  cluster.faults = {}
  const after = cluster.collect(3_000)
  assert.deepEqual(textsOf(after), ['Replica r2 recovered after 5.0 s.', 'Replica r2 is down.'])
  assert.equal(after.members.find(({ id }) => id === 'r2')?.outages.length, 1)
})

test('a problem that comes from a condition is dated from its first report', () => {
  const cluster = new Cluster()
  cluster.faults = { conditions: { r2: ['store/disk-low'] } }
  for (let i = 0; i < 3; i++) assert.equal(cluster.collect(500).verdict.since, 5_600)
})

test('a reorg is logged, but not a new leader, which any block may bring', () => {
  const cluster = new Cluster()
  cluster.leader = 'm2'
  const status = cluster.block('b4', 'a3')
  assert.deepEqual(textsOf(status), [
    'Reorg replaced 2 blocks. The served head rolled back from block 5 to 4.',
  ])
  assert.deepEqual(
    status.blocks.flatMap(({ hash, replaced }) => (replaced ? hash : [])),
    ['a4', 'a5'],
  )
})

test('a reorg counts a block that was served only between two reports', () => {
  const cluster = new Cluster()
  cluster.produce('a6', 'a5')
  assert.match(textsOf(cluster.block('b5', 'a4')).join(), /^Reorg replaced 2 blocks/)
})

test('traffic is unknown while the gateways are down, and the last head stays', () => {
  const cluster = new Cluster()
  cluster.faults = { stopped: ['g1', 'g2', 'g3'] }
  const { verdict, traffic, served } = cluster.collect(500)
  assert.deepEqual([verdict.title, traffic.failed, served?.number], ['All gateways are down', null, 5])
})

test('a stalled chain is dated from its last block, and an idle one is healthy', () => {
  const cluster = new Cluster()
  assert.equal(cluster.collect(11_000).verdict.title, 'Healthy')
  cluster.faults = { conditions: { r1: ['chain/stalled'] } }
  const { title, since } = cluster.collect(500).verdict
  assert.deepEqual([title, since], ['Chain stalled', 5_000])
})

test('a master is stalled when it does not publish a block that its node has', () => {
  const cluster = new Cluster()
  cluster.faults = { stopped: ['m2'] }
  assert.equal(cluster.block('a6', 'a5', 'withheld').verdict.title, 'Master m2 is down')
  assert.equal(cluster.collect(7_000).verdict.title, 'Masters stalled')
})

test('the verdict keeps the first cause, and does not report its symptoms while the cluster recovers', () => {
  const cluster = new Cluster()
  const symptoms = ['feed/silent', 'head/stale'] as const
  const conditions = { r1: symptoms, r2: symptoms, r3: symptoms }
  cluster.faults = { stopped: ['m1', 'm2'], conditions }
  assert.equal(cluster.collect(15_000).verdict.title, 'All masters are down')
  cluster.faults = { conditions }
  assert.equal(cluster.collect(500).verdict.title, 'Recovering')
  assert.equal(cluster.collect(5_000).verdict.title, 'Feed stalled')
})

test('CPU usage covers the last minute, and starts over after a restart', () => {
  const cluster = new Cluster()
  const cores = [10, 40, 1, 7].map((cpuSeconds) => {
    cluster.cpuSeconds = cpuSeconds
    return cluster.collect(60_000).members[1]?.cost?.cores
  })
  assert.deepEqual(cores.slice(1), [0.5, null, 0.1])
})
