import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { Hex } from '#lib/bytes.ts'
import type { FeedRecord, RecordBody } from '#feed/records/records.ts'
import { observe } from '#dashboard/testing/cut-cluster.ts'
import { gatewayReport } from '#dashboard/testing/reports.ts'
import type { ReplicaStatus } from '#link/codec/link.ts'
import type { ClientStatus, MasterStatus } from '#link/codec/master-status.ts'
import { ViewModel } from './view-model.ts'

const REPLICAS = ['r1', 'r2'] as const

const refOf = (hash: string) => ({ number: Number(hash.slice(1)), hash: hash as BlockHash })
const headOf = (hash: string) => ({
  position: 1,
  head: refOf(hash),
  safe: refOf('a0'),
  finalized: refOf('a0'),
})

/** A fake cluster of one master and two replicas that reports its events to a view model. */
class Cluster {
  /** The conditions of each replica in the gateway's report. */
  conditions: readonly string[] = []
  readonly model: ViewModel = new ViewModel(() => null, 0)
  at = 0
  listed: readonly string[] = REPLICAS
  #served: { readonly hash: string; readonly at: number }[] = []

  /** Produces a block, one per second. It reaches all running members within 40 ms. */
  block(hash: string, parent: string, replicas: readonly string[] = REPLICAS): void {
    this.at += 1_000
    this.model.setClientConnected(true)
    this.model.onClientBlocks([{ ...refOf(hash), parent, transactions: 3, timestampMs: null }], this.at)
    this.feed('m1', {
      kind: 'framePart',
      block: refOf(hash),
      parent: parent as BlockHash,
      level: 'receipts',
      frameDigest: hash as Hex,
      deltaHash: '0x' as Hex,
      index: 0,
      count: 1,
      bytes: new Uint8Array(900),
    })
    this.serve(hash, replicas)
  }
  serve(hash: string, replicas: readonly string[] = REPLICAS): void {
    for (const id of replicas) this.model.onMemberStatus(id, this.replica(hash), this.at + 30)
    this.#served.unshift({ hash, at: this.at + 40 })
    this.master({ state: 'connected', number: refOf(hash).number, behind: 0 })
    this.gateway(replicas)
  }
  feed(producer: string, body: RecordBody): void {
    const envelope = { schema: 1, cluster: 'c', epoch: 1, incarnation: 1n, sequence: 1 }
    this.model.onFeedRecord({ ...envelope, producer, body } satisfies FeedRecord, this.at + 20)
  }
  master(client: ClientStatus): void {
    const status: MasterStatus = {
      kind: 'masterStatus',
      phase: 'ready',
      applied: 1,
      head: undefined,
      passed: [],
      inFlight: 0,
      client,
    }
    this.model.onMemberStatus('m1', status, this.at)
  }
  replica(hash: string): ReplicaStatus {
    return {
      kind: 'status',
      phase: 'ready',
      applied: 1,
      head: headOf(hash),
      passed: [],
      inFlight: 0,
      announcedNumber: refOf(hash).number,
      verifiedNumber: undefined,
      historyFrom: 0,
      chainFrom: 0,
    }
  }
  gateway(replicas: readonly string[], client: 'connected' | 'unlinked' = 'connected'): void {
    const now = this.at + 50
    const heads = this.#served.map(({ hash, at }) => ({ ...refOf(hash), ageMs: now - at }))
    const page = gatewayReport({
      head: heads[0] ? { ...heads[0], ageSeconds: 0 } : null,
      heads,
      requestsPerSecond: 20,
      masters: [{ address: 'm1', id: 'm1', client, clientSeconds: 9, behind: 0 }],
      replicas: this.listed.map((id) => {
        const isUp = replicas.includes(id)
        return {
          address: id,
          id,
          phase: isUp ? 'ready' : 'unreachable',
          phaseSeconds: 9,
          lag: 0,
          routable: isUp,
          conditions: this.conditions,
        } as const
      }),
    })
    this.model.onGatewayStatus(page, now)
    this.document()
  }
  document() {
    return this.model.document(this.at + 50)
  }
}

/** Returns a cluster that has produced five blocks, a1 to a5. */
function running(): Cluster {
  const cluster = new Cluster()
  for (let n = 1; n <= 5; n++) cluster.block(`a${n}`, `a${n - 1}`)
  return cluster
}

test('the view model tracks a block from the execution client through feed and replicas to the served head', () => {
  const cluster = running()
  const { blocks, verdict, members, chain, served } = cluster.document()
  const last = blocks.at(-1)
  assert.equal(last?.firstSeenAt, 5_000)
  assert.deepEqual(last?.published, { at: 5_020, by: 'm1', bytes: 900 })
  assert.deepEqual(last?.applied, { r1: 5_030, r2: 5_030 })
  assert.equal(last?.servedAt, 5_040)
  assert.deepEqual([verdict.title, chain.blockTimeMs, served?.number], ['Healthy', 1_000, 5])
  assert.deepEqual(
    members.map(({ id, state, active }) => `${id} ${state} ${active}`),
    ['client at head true', 'm1 at head true', 'r1 at head true', 'r2 at head true', 'gateway at head true'],
  )
})

test('a lost replica is shown as down from its last message until it recovers', () => {
  const cluster = running()
  cluster.model.onMemberLost('r2')
  for (let n = 6; n <= 9; n++) cluster.block(`a${n}`, `a${n - 1}`, ['r1'])
  const { verdict } = cluster.document()
  assert.deepEqual([verdict.title, verdict.since], ['Replica r2 is down', 5_030])
  cluster.block('a10', 'a9')
  const { verdict: after, events, members } = cluster.document()
  assert.equal(after.title, 'Healthy')
  assert.deepEqual(
    events.map(({ text }) => text),
    ['Replica r2 recovered after 5.0 s.', 'Replica r2 is down.'],
  )
  assert.equal(members.find(({ id }) => id === 'r2')?.outages.length, 1)
})

test('a problem that comes from a condition is dated from its first report', () => {
  const cluster = running()
  const since: (number | null)[] = []
  for (let i = 0; i < 3; i++) {
    cluster.at += 500
    for (const id of REPLICAS) {
      const conditions = id === 'r2' ? ['store/disk-low'] : []
      cluster.model.onMemberStatus(id, { ...cluster.replica('a5'), conditions }, cluster.at)
    }
    cluster.gateway(REPLICAS)
    const { verdict } = cluster.document()
    assert.equal(verdict.title, 'r2: the disk is full')
    since.push(verdict.since)
  }
  assert.deepEqual(since, [5_550, 5_550, 5_550])
})

test('a reorg is logged once the served head reaches the new branch', () => {
  const cluster = running()
  cluster.block('b4', 'a3')
  const { events, blocks } = cluster.document()
  assert.deepEqual(
    events.map(({ text }) => text),
    ['Reorg replaced 2 blocks. The served head rolled back from block 5 to 4.'],
  )
  assert.deepEqual(
    blocks.flatMap(({ hash, replaced }) => (replaced ? hash : [])),
    ['a4', 'a5'],
  )
})

test('traffic figures are unknown while the gateway is down', () => {
  const cluster = running()
  const load = { methods: [], p50Ms: 1, p99Ms: 2 }
  cluster.model.onMetrics({ load, costs: new Map(), rollbacks: 0 })
  assert.equal(cluster.document().traffic.failed, 0)
  cluster.model.onGatewayLost()
  const { verdict, traffic } = cluster.document()
  assert.deepEqual([verdict.title, traffic.failed, traffic.p50Ms], ['Gateway is down', null, null])
})

test('the verdict distinguishes a stalled chain from an execution client that is down', () => {
  const cluster = running()
  cluster.at += 11_000
  cluster.master({ state: 'connected', number: 5, behind: 0 })
  cluster.gateway(REPLICAS)
  assert.equal(cluster.document().verdict.title, 'Healthy', 'an idle chain may mine on demand')
  cluster.conditions = ['chain/stalled']
  cluster.gateway(REPLICAS)
  const { verdict } = cluster.document()
  assert.deepEqual([verdict.title, verdict.since], ['Chain stalled', 5_000])
  cluster.model.setClientConnected(false)
  cluster.master({ state: 'unreachable', number: 5, behind: 0 })
  assert.equal(cluster.document().verdict.title, 'Execution client is down')
})

test('the block time comes from the timestamps after the node imports many blocks at once', () => {
  const cluster = running()
  for (let n = 6; n <= 40; n++) {
    cluster.block(`a${n}`, `a${n - 1}`)
    cluster.at -= 990
  }
  const late = { ...refOf('a41'), parent: 'a40', transactions: 3 }
  cluster.model.onClientBlocks([{ ...late, timestampMs: 41 * 12_000 }], cluster.at)
  cluster.model.onClientBlocks(
    [{ ...refOf('a42'), parent: 'a41', transactions: 3, timestampMs: 42 * 12_000 }],
    cluster.at,
  )
  cluster.at += 20_000
  assert.equal(cluster.document().chain.blockTimeMs, 12_000)
})

test('masters are reported as stalled when they do not publish a block that the execution client has', () => {
  const cluster = running()
  cluster.at += 1_000
  cluster.model.onClientBlocks(
    [{ ...refOf('a6'), parent: 'a5', transactions: 1, timestampMs: null }],
    cluster.at,
  )
  for (let i = 0; i < 8; i++) {
    cluster.at += 500
    cluster.master({ state: 'connected', number: 6, behind: 0 })
  }
  cluster.gateway(REPLICAS)
  assert.equal(cluster.document().verdict.title, 'Master stalled')
})

test('a master is up while either the dashboard or the gateway is connected to it', () => {
  const cluster = running()
  cluster.model.onMemberLost('m1')
  cluster.gateway(REPLICAS)
  const state = () => cluster.document().members.find(({ id }) => id === 'm1')?.state
  assert.equal(state(), 'at head')
  cluster.model.onGatewayLost()
  assert.equal(state(), 'down')
  cluster.gateway(REPLICAS, 'unlinked')
  assert.equal(cluster.document().verdict.title, 'Master is down')
})

test('the head of the execution client comes from the masters if neither client nor feed is followed', () => {
  const cluster = new Cluster()
  cluster.master({ state: 'connected', number: 7, behind: 0 })
  cluster.gateway([])
  const heads = cluster.document().members.map(({ id, head }) => [id, head])
  assert.deepEqual(heads.slice(0, 2), [
    ['client', 7],
    ['m1', 7],
  ])
})

test('a failure of the dashboard’s own sources is no cluster problem while the served head advances', () => {
  for (const failure of ['client down', 'client stuck', 'feed stuck']) {
    const cluster = running()
    cluster.model.setClientConnected(failure !== 'client down')
    for (let n = 6; n <= 15; n++) {
      cluster.at += 1_000
      const block = { ...refOf(`a${n}`), parent: `a${n - 1}`, transactions: 0, timestampMs: null }
      if (failure === 'feed stuck') cluster.model.onClientBlocks([block], cluster.at)
      cluster.serve(block.hash)
    }
    const { verdict, members } = cluster.document()
    assert.deepEqual([failure, verdict.title, members[0]?.head], [failure, 'Healthy', 15])
  }
})

test('a master that lags behind another causes no reorg', () => {
  const cluster = running()
  cluster.model.setClientConnected(false)
  cluster.feed('m2', {
    kind: 'headEvent',
    head: refOf('a4'),
    checked: [],
  })
  cluster.gateway(REPLICAS)
  const { blocks, events } = cluster.document()
  assert.deepEqual([blocks.filter(({ replaced }) => replaced), events], [[], []])
})

test('a member that the gateway no longer lists is forgotten after 15 minutes', () => {
  const absencesAfter = (ms: number) => {
    const cluster = running()
    cluster.model.onMemberLost('r2')
    cluster.block('a6', 'a5', ['r1'])
    cluster.listed = ['r1']
    cluster.at += ms
    cluster.gateway(['r1'])
    cluster.listed = REPLICAS
    cluster.block('a7', 'a6')
    return cluster.document().members.find(({ id }) => id === 'r2')?.outages.length
  }
  assert.deepEqual([absencesAfter(899_000), absencesAfter(901_000)], [1, 0])
})

test('the verdict keeps the first cause, and does not report its symptoms while the cluster recovers', () => {
  const cluster = running()
  const titles: string[] = []
  const step = (ms: number, client?: ClientStatus['state']): void => {
    cluster.at += ms
    if (client !== undefined) cluster.master({ state: client, number: 5, behind: 0 })
    cluster.gateway(REPLICAS, client === undefined ? 'unlinked' : 'connected')
    const { title } = cluster.document().verdict
    if (title !== titles.at(-1)) titles.push(title)
  }
  cluster.model.onMemberLost('m1')
  step(1_500)
  cluster.conditions = ['feed/silent', 'head/stale']
  step(15_000)
  step(500, 'unreachable') // the master has restarted
  step(500, 'connected')
  assert.deepEqual(titles, ['Master is down', 'Recovering'])
  step(5_000, 'connected')
  assert.equal(titles.at(-1), 'Feed stalled', 'a symptom that lasts is a problem of its own')
})

test('reports that are old show no gateway as serving, and hide no newer failure', () => {
  const model = new ViewModel(() => null, 0)
  const { names, reportOf } = observe({})
  const push = (at: number, status = reportOf('g1').gateway): ReturnType<ViewModel['document']> => {
    if (status !== undefined) model.onGatewayStatus(status, at)
    return model.document(at)
  }
  model.onReports({ reports: names.map(reportOf), unheard: [] }, 60_000)
  assert.equal(push(61_000).verdict.title, 'Healthy')
  const { replicas, ...rest } = observe({ stopped: ['r2'] }).reportOf('g1').gateway ?? assert.fail()
  const lost = { ...rest, replicas: replicas.map((line) => ({ ...line, phaseSeconds: 1 })) }
  assert.equal(push(63_000, lost).verdict.title, 'Replica r2 is down')
  const { verdict, gateways } = push(80_000)
  assert.equal(verdict.title, 'Gateways g2 and g3 do not respond')
  assert.deepEqual(
    gateways.map(({ service }) => service),
    ['serving', 'unknown', 'unknown'],
  )
})

test('the other gateways supply the status while the followed one is down', () => {
  const model = new ViewModel(() => null, 0)
  model.onGatewayStatus(observe({}).reportOf('g1').gateway ?? assert.fail(), 60_000)
  model.onGatewayLost()
  const { names, reportOf } = observe({ isExternal: true, stopped: ['g1'] })
  model.onReports({ reports: names.slice(1).map(reportOf), unheard: [] }, 61_000)
  const { verdict, served, traffic } = model.document(62_000)
  assert.deepEqual(
    [verdict.level, verdict.title, served?.number, traffic.failed],
    ['warning', 'Gateway g1 is down', 7, 0],
  )
})

test('a gateway is shown as draining, and is forgotten 15 minutes after it was last listed', () => {
  const outagesAfter = (ms: number) => {
    const model = new ViewModel(() => null, 0)
    const show = (fields: Parameters<typeof gatewayReport>[0], at: number) => {
      model.onGatewayStatus(gatewayReport(fields), at)
      return model.document(at).members.find(({ role }) => role === 'gateway')
    }
    assert.equal(show({ id: 'g1', isDraining: true }, 0)?.state, 'draining')
    show({ id: 'g2' }, ms)
    return show({ id: 'g1' }, ms + 1)?.outages.length
  }
  assert.deepEqual([outagesAfter(899_000), outagesAfter(901_000)], [1, 0])
})
