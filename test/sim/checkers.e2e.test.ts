/**
 * Tests that each checker of the cluster simulation can fail. Each test feeds one checker a correct history, which it must
 * accept, and then the same history with one defect, which it must report. The histories come from a cluster that has
 * run without faults.
 */
import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { decodeRecord, encodeRecord } from '#cluster/feed/codec/record.ts'
import type { Gateway } from '#gateway/gateway.ts'
import { bigintTo, toHex, utf8 } from '#base/lib/bytes.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { createAtomicChecker } from '#sim/checker/atomic.ts'
import { AvailabilityChecker } from '#sim/checker/availability.ts'
import { createBoundedChecker } from '#sim/checker/bounded.ts'
import type { Checker, CheckerDeps, ResponseAtBlock } from '#sim/checker/checker.ts'
import { createExactFramesChecker } from '#sim/checker/exact-frames.ts'
import { createExactChecker } from '#sim/checker/exact.ts'
import { createMaintenanceMonitor } from '#sim/checker/exclusive-maintenance.ts'
import { createFetchedStateChecker } from '#sim/checker/fetched-state.ts'
import { createFollowsNodeChecker } from '#sim/checker/follows-node.ts'
import { createHeadMovesChecker } from '#sim/checker/head-moves.ts'
import { createLatestReadsChecker } from '#sim/checker/latest-reads.ts'
import { createLocalProvingChecker } from '#sim/checker/local-proving.ts'
import { createNeverInventedChecker } from '#sim/checker/never-invented.ts'
import { createNoStepBackChecker } from '#sim/checker/no-step-back.ts'
import { createNothingLostChecker } from '#sim/checker/nothing-lost.ts'
import { createOneHeadChecker } from '#sim/checker/one-head.ts'
import { createProvenChecker } from '#sim/checker/proven.ts'
import { createPublishedOnceChecker } from '#sim/checker/published-once.ts'
import { createResponseLatencyChecker } from '#sim/checker/response-latency.ts'
import { createSkippedFailuresChecker } from '#sim/checker/skipped-failures.ts'
import { createSuspectStateChecker } from '#sim/checker/suspect-state.ts'
import { createTrustedRulesChecker } from '#sim/checker/trusted-rules.ts'
import { StatusChecker } from '#sim/checker/truthful-status.ts'
import { checkWithoutLease } from '#sim/checker/without-lease.ts'
import { type BuiltBlock, createBlockBuilder } from '#sim/client/block-builder.ts'
import { createGenesis, sender } from '#sim/client/genesis.ts'
import type { Master, Replica } from '#sim/cluster/cluster.ts'
import { createFeedMonitor, type FeedMonitor } from '#sim/cluster/feed-monitor.ts'
import type { LocalStoreDisk } from '#sim/cluster/local-store.ts'
import { startIdleProcess } from '#sim/control/run-seed.ts'
import { replayForkChoice } from '#sim/expected/decisions.ts'
import type { ScenarioName } from '#sim/fault/probabilities.ts'
import { ForkPlan } from '#sim/fault/unknown-fork.ts'
import { createCheckers } from '#sim/scenario/checkers.ts'
import { findUnconverged } from '#sim/scenario/convergence.ts'
import { defaultOptions } from '#sim/scenario/options.ts'
import { createRunner, createSimulation } from '#sim/scenario/run-seed.ts'
import { createStoreDisk } from '#sim/storage/key-value.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import type { Exchange, Query, ResponseItem } from '#sim/user/exchange.ts'
import { createStateSubscriptionChecker } from '#sim/user/state-subscriber.ts'
import { createSubscriptionChecker } from '#sim/user/subscriber.ts'
import { createWorld, type World } from '#sim/world/world.ts'
import { openBaseStore } from '#store/base-state/base.ts'
import { openStore } from '#store/open-store.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView } from '#store/store.ts'
import { createDriver } from './runner/in-process.ts'

/** Feeds a history to a checker. `deps` is the idle cluster, with a new world at time 0. */
type Feed = (deps: CheckerDeps, isWrong: boolean) => unknown

const drive = createDriver()
const { genesis } = createBlockBuilder(createGenesis())
const SAMPLE_MS = 100
const tested = new Set<string>()

const idle = await startCluster('tries')
const master = idle.cluster.masters[0] as Master
const replica = idle.cluster.replicas[0] as Replica
await idle.run(4_000)
idle.consensus.stop()
await idle.run(2_000)
const { head, finalized } = idle.consensus.canonical()
const parent = head.parent as BuiltBlock
const frame = idle.frames.get(head.hash) as Frame
const records = idle.cluster.monitor.records()
const decisions = replayForkChoice(records, idle.consensus.block)

const address = toHex(sender(0))
const balance = head.model.balances.get(address) as bigint
const BALANCE: Query = { kind: 'balance', address, selector: 'latest' }
const OK = { result: `0x${balance.toString(16)}` }
const RETRY = { error: { code: -32002, message: 'try again' } }
const FAILED = { outcome: { kind: 'failed', reason: 'timeout' } } as const
/** Sent after the responses that have the default times. */
const LATER = { sentMs: 10, receivedMs: 11 }

testChecker('checker/atomic', /^P8: .* eth_blockNumber is/, (deps, isWrong) =>
  createAtomicChecker(deps).onResponse?.(
    response({ kind: 'blockNumber' }, { result: head.number - Number(isWrong) }),
  ),
)

testChecker('checker/availability', /^live: a gateway that was spared failed/, (deps, isWrong) =>
  new AvailabilityChecker(deps).onRequest(0, 'head', undefined)(exchange(BALANCE, isWrong ? RETRY : OK)),
)

testChecker('checker/availability', /^live: .* after the healing, gateway has no lease/, (deps, isWrong) => {
  const checker = new AvailabilityChecker(deps) // a gateway without a group is never whole
  checker.healed()
  sampleAt(checker, deps.world, isWrong ? 5_001 : 5_000)
})

testChecker('checker/bounded', /^P7: .* in flight when idle/, (deps, isWrong) =>
  createBoundedChecker(withStatus(deps, { inFlight: Number(isWrong) })).onEnd?.(decisions),
)

testChecker('checker/exact', /^P1: .* incorrect result/, (deps, isWrong) =>
  createExactChecker(deps).onResponse?.(response(BALANCE, { result: `${balance + BigInt(isWrong)}` })),
)

testChecker('checker/exact', /^P1: replica-0 at block \d+: the balance/, (deps, isWrong) =>
  commit(createExactChecker(deps), (at) => (isWrong ? { stateAt: () => at.stateAt(at.historyFrom) } : {})),
)

testChecker('checker/exact-frames', /^P2: .* derived the wrong delta/, (deps, isWrong) => {
  const deltaHash = isWrong ? new Uint8Array(32) : frame.deltaHash
  createExactFramesChecker(deps).onFrame?.({ master, block: head, frame: override(frame, { deltaHash }) })
})

testChecker(
  'checker/exclusive-maintenance',
  /^P6: .* stalled at the same time/,
  ({ world, cluster }, isWrong) => {
    const monitor = createMaintenanceMonitor(world, cluster.monitor)
    monitor.onGranted('master-0')
    if (!isWrong) monitor.onWorkDone('master-0')
    monitor.onGranted('master-1')
  },
)

testChecker('checker/fetched-state', /^P1: .* incorrect state in its base store/, (deps, isWrong) => {
  const base = createStoreDisk()
  const first = decisions.after(0).head
  createFetchedStateChecker(withCluster(deps, { replicas: [{ ...replica, base }] }))
  const account = new Uint8Array(ACCOUNT_BYTES)
  account.set(bigintTo((first.model.balances.get(address) as bigint) + BigInt(isWrong), 32), 8)
  const kv = base.open(startIdleProcess(deps.world, 'writer'), replica.faults, deps.world.random)
  openBaseStore(kv).insert(first.hash, [{ kind: 'account', address: sender(0), account }])
})

testChecker('checker/follows-node', /^P3: .* was served block .* after block/, (deps, isWrong) =>
  serveTwoBlocks(createFollowsNodeChecker(deps), isWrong),
)

testChecker('checker/follows-node', /^live: gateway does not serve block/, (deps, isWrong) =>
  sampleAt(createFollowsNodeChecker(withStatus(deps, servedAt(isWrong ? parent : head))), deps.world, 12_000),
)

testChecker('checker/head-moves', /^P10: replica-0 stays at block/, async ({ world }, isWrong) => {
  const live = await startCluster('tries', world)
  const plan = forkPlan(world)
  const clients = live.cluster.clients.map((one) => ({
    ...one,
    client: override(one.client, { offer: plan.offers[0] }),
  }))
  if (isWrong) live.cluster.replicas[0]?.process.pause()
  await live.run(4_000, createHeadMovesChecker(withCluster(live, { clients }), plan))
})

testChecker('checker/latest-reads', /^live: .*try again/, (deps, isWrong) => {
  const checker = createLatestReadsChecker(deps)
  const [first, second] = isWrong ? [OK, RETRY] : [RETRY, OK]
  checker.onExchange?.(exchange(BALANCE, first))
  checker.onExchange?.(exchange(BALANCE, second, LATER))
})

testChecker('checker/local-proving', /^P5: .* skipped the feed ahead/, (deps, isWrong) => {
  const local = { ...(master.local as LocalStoreDisk), ...(!isWrong && { files: undefined }) }
  createLocalProvingChecker(withCluster(deps, { masters: [{ ...master, local }] }), { canHeal: false })
  local.onAppend?.([rebaseRecord()])
})

testChecker('checker/local-proving', /^live: .* deleted a healthy local store/, (deps, isWrong) => {
  const local = { ...(master.local as LocalStoreDisk), wasHit: !isWrong }
  createLocalProvingChecker(withCluster(deps, { masters: [{ ...master, local }] }), { canHeal: false })
  local.onRemove?.()
})

testChecker('checker/never-invented', /^P4: .* result is null/, (deps, isWrong) =>
  createNeverInventedChecker(deps).onResponse?.(
    response({ kind: 'byHash', hash: parent.hash }, { result: isWrong ? null : parent }),
  ),
)

testChecker('checker/no-step-back', /^P3: .* was served head .* after/, (deps, isWrong) =>
  serveTwoBlocks(createNoStepBackChecker(withCluster(deps, { masters: [] })), isWrong),
)

testChecker('checker/nothing-lost', /^P5: .* was acknowledged, but the feed ends/, (deps, isWrong) => {
  const ackedNext = () => records.length + Number(isWrong)
  createNothingLostChecker(withMonitor(deps, { ackedNext }), genesis).onEnd?.(decisions)
})

testChecker('checker/nothing-lost', /^P5: replica-0: table \w+ differs/, (deps, isWrong) => {
  const kept = isWrong ? records.slice(0, records.length / 2) : records
  const tampered = withMonitor(deps, { records: () => kept, ackedNext: () => kept.length })
  createNothingLostChecker(tampered, genesis).onEnd?.(decisions)
})

testChecker('checker/one-head', /^P3: .* was not the head at or after record/, (deps, isWrong) =>
  serveTwoBlocks(createOneHeadChecker(deps), isWrong),
)

testChecker('checker/one-head', /^P3: replica-0 is at block .* expected/, (deps, isWrong) => {
  const checker = createOneHeadChecker(deps)
  commit(checker, ({ heads }) => (isWrong ? { heads: { ...heads, head: parent } } : {}))
  checker.onEnd?.(decisions)
})

testChecker('checker/proven', /^P2: the trie of replica-0/, (deps, isWrong) =>
  commit(createProvenChecker(deps), (at) => (isWrong ? { proofsAt: () => at.proofsAt(at.historyFrom) } : {})),
)

testChecker('checker/published-once', /^P5: .* republished block/, (deps, isWrong) => {
  const attempts = deps.cluster.monitor.appendAttempts()
  const appendAttempts = () => attempts.map((one) => (isWrong ? { ...one, knownNext: records.length } : one))
  createPublishedOnceChecker(withMonitor(deps, { appendAttempts })).onEnd?.(decisions)
})

testChecker('checker/response-latency', /^P7: user waited/, (deps, isWrong) =>
  createResponseLatencyChecker(deps).onExchange?.(
    exchange(BALANCE, OK, { receivedMs: isWrong ? 1_201 : 1_200 }),
  ),
)

testChecker('checker/skipped-failures', /^P2: master-0 skips block/, (deps, isWrong) => {
  const failed = { ...head, breaksOldRules: true }
  const settings = { ...master.settings }
  const feed = withMonitor(deps, { records: () => [{ position: 0, bytes: rebaseRecord() }] })
  const checker = createSkippedFailuresChecker(
    {
      ...withCluster(feed, { masters: [{ ...master, settings }] }),
      consensus: override(deps.consensus, { block: () => failed }),
    },
    forkPlan(deps.world),
  )
  settings.onStop?.({
    block: head,
    field: 'stateRoot',
    expected: '',
    computed: '',
    ...(!isWrong && { isInconclusive: true }),
  })
  checker.onSample?.()
})

testChecker('checker/suspect-state', /^P2: a gateway served the forged balance/, (deps, isWrong) =>
  readForgedAccount(deps, { balance: isWrong ? '0x1' : '0x0', conditions: ['feed/masters-differ'] }),
)

testChecker('checker/suspect-state', /^P2: .* does not report that the masters differ/, (deps, isWrong) =>
  readForgedAccount(deps, { balance: '0x0', conditions: isWrong ? [] : ['feed/masters-differ'] }),
)

testChecker('checker/trusted-rules', /^P2: .* its header has an unknown field/, (deps, isWrong) => {
  const header = override(head.header, { hasUnknownFields: true })
  const block = override(head, { header, forked: { change: 'headerField', age: 0 } })
  const marked = isWrong ? frame : override(frame, { withoutRules: true })
  createTrustedRulesChecker(deps, forkPlan(deps.world)).onFrame?.({ master, block, frame: marked })
})

testChecker('checker/trusted-rules', /^P1: .* but it ran at/, (deps, isWrong) =>
  createTrustedRulesChecker(deps, forkPlan(deps.world)).onResponse?.(
    response({ kind: 'call', selector: 'latest' }, { result: (isWrong ? parent : head).hash }),
  ),
)

testChecker(
  'checker/truthful-status',
  /^status: 1 requests have failed, but the verdict is ok/,
  async ({ world }, isWrong) => {
    const live = await startCluster('status', world)
    const checker = new StatusChecker(live)
    await live.run(9_000, checker)
    checker.onRequest('gateway')(exchange(BALANCE, OK, { receivedMs: 10_000, ...(isWrong && FAILED) }))
    const checked = checker.check(startIdleProcess(live.world, 'observer'), 'fault')
    await live.run(1_000, checker)
    await checked
  },
)

testChecker('checker/without-lease', /^P3: .* without a head, although/, (deps, isWrong) => {
  const query = { ...BALANCE, selector: finalized.number + Number(isWrong) }
  checkWithoutLease(exchange(query, OK), [OK], deps)
})

testChecker('cluster/feed-monitor', /^P5: the record at feed position 0 changed/, ({ world }, isWrong) => {
  const monitor = createFeedMonitor(world)
  for (const byte of [0, Number(isWrong)]) monitor.onRecord({ position: 0, bytes: Uint8Array.of(byte) })
})

testChecker('scenario/convergence', /^live: the gateway serves block/, (deps, isWrong) => {
  const unconverged = findUnconverged(
    withStatus(deps, servedAt(isWrong ? parent : head)).cluster,
    deps.consensus,
  )
  if (unconverged !== undefined) deps.world.violate('live', unconverged)
})

testChecker('scenario/checkers', /^live: the healed cluster rejected/, (deps, isWrong) =>
  healedCheckers(deps).onExchange(exchange(BALANCE, isWrong ? RETRY : OK)),
)

testChecker('scenario/checkers', /^live: .* no response from the healed cluster/, (deps, isWrong) =>
  healedCheckers(deps).onExchange(exchange(BALANCE, OK, isWrong ? FAILED : {})),
)

testChecker('user/subscriber', /^P5: .* notified twice of head/, ({ world }, isWrong) =>
  subscribe(world, 'headers', (consumer) => repeat(consumer, isWrong ? 2 : 1)),
)

testChecker('user/subscriber', /^P5: .* never received the logs/, ({ world }, isWrong) =>
  subscribe(world, 'logs', (consumer) => repeat(consumer, isWrong ? 0 : 1)),
)

testChecker('user/subscriber', /^live: a subscription was closed/, ({ world }, isWrong) =>
  subscribe(world, 'headers', (consumer) => (isWrong ? { notify: () => consumer.onLost('jumped') } : {})),
)

testChecker('user/subscriber', /^live: a subscription was closed as unreadable/, ({ world }, isWrong) =>
  subscribe(world, 'logs', (consumer) => (isWrong ? { notify: () => consumer.onLost('unreadable') } : {})),
)

testChecker('user/state-subscriber', /^P5: the state changes of .* followed/, ({ world }, isWrong) =>
  subscribe(world, 'state', (consumer) => repeat(consumer, isWrong ? 2 : 1)),
)

testChecker('user/state-subscriber', /^P5: .* never got the state changes/, ({ world }, isWrong) =>
  subscribe(world, 'state', (consumer) => repeat(consumer, isWrong ? 0 : 1)),
)

test('every file in sim/checker but the interface has a test', () => {
  const files = readdirSync(new URL('../../sim/checker', import.meta.url))
  assert.deepEqual(
    files.filter((file) => !tested.has(`checker/${file}`)),
    ['checker.ts'],
  )
})

/** Registers the test of a checker: its file in sim/, the violation that it must report, and the history. */
function testChecker(file: string, violation: RegExp, feed: Feed): void {
  tested.add(`${file}.ts`)
  test(`${file} accepts a correct history, and reports ${violation} in a wrong one`, async () => {
    const judge = async (isWrong: boolean): Promise<string> => {
      const world = createWorld(1, 'short')
      await feed({ ...idle, world }, isWrong)
      return world.violation()?.message ?? 'accepted'
    }
    assert.equal(await judge(false), 'accepted')
    assert.match(await judge(true), violation)
  })
}

/** Starts a cluster without faults, reorgs or users. Checkers that are created on it report to `judge`. */
async function startCluster(scenario: ScenarioName, judge?: World) {
  const world = createWorld(1, 'short')
  const options = { ...defaultOptions, scenario, masters: 1, replicas: 1, users: 0 }
  const { network, consensus, cluster } = createSimulation(options, world)
  const { runUntil } = createRunner(world, drive)
  const frames = new Map<string, Frame>()
  for (const { settings } of cluster.masters)
    settings.onFrame = ({ block, bytes }) => frames.set(block.hash, decodeFrame(bytes.slice(), noCompression))
  const run = async (ms: number, checker?: Pick<Checker, 'onSample'>): Promise<void> => {
    for (let atMs = SAMPLE_MS; atMs <= ms; atMs += SAMPLE_MS)
      world.scheduler.after(atMs, undefined, () => checker?.onSample?.())
    await runUntil(world.scheduler.nowMs() + ms)
    assert.equal(world.violation(), undefined)
  }
  cluster.start()
  consensus.settle(scenario === 'status' ? 2_000 : 250)
  consensus.start()
  await run(1_000)
  return { world: { ...world, violate: (judge ?? world).violate }, network, consensus, cluster, frames, run }
}

interface Consumer {
  notify(...args: unknown[]): unknown
  onLost(reason: string): unknown
}

/** Runs a subscription checker on a new cluster, with `tamper` between the gateway and one kind of its subscriptions. */
async function subscribe(
  world: World,
  kind: 'headers' | 'logs' | 'state',
  tamper: (consumer: Consumer) => Partial<Consumer>,
): Promise<void> {
  const live = await startCluster('tries', world)
  const gateway = live.cluster.runningGateway() as Gateway
  const { events } = gateway.sockets
  const wrap = <C extends object>(consumer: C): C => ({ ...consumer, ...tamper(consumer as Consumer) })
  const stateChanges = override(events.stateChanges, {
    open: (id, filter, consumer) => events.stateChanges.open(id, filter, wrap(consumer)),
  })
  const open: typeof events.open = (id, filter, consumer) =>
    events.open(id, filter, filter.kind === kind ? wrap(consumer) : consumer)
  const sockets = override(gateway.sockets, { events: override(events, { open, stateChanges }) })
  const tampered = override(gateway, { sockets })
  const deps = withCluster(live, { runningGateway: () => tampered })
  const checker =
    kind === 'state' ? createStateSubscriptionChecker(deps, {}) : createSubscriptionChecker(deps, 0)
  await live.run(1_500, checker)
  live.consensus.stop()
  await live.run(500, checker)
  checker.onEnd?.(decisions)
}

/** Delivers each notification this many times. */
function repeat(consumer: Consumer, times: number): Partial<Consumer> {
  return {
    notify(...args) {
      for (let i = 0; i < times; i++) consumer.notify(...args)
    },
  }
}

/** Returns a view of `object` in which some members are replaced. Unlike a spread, it works for instances of classes. */
function override<T extends object>(object: T, members: NoInfer<Partial<T>>): T {
  return new Proxy(members, {
    get(_, key) {
      const value: unknown = Reflect.get(Object.hasOwn(members, key) ? members : object, key)
      return typeof value === 'function' ? value.bind(object) : value
    },
  }) as T
}

function withCluster(deps: CheckerDeps, members: Partial<CheckerDeps['cluster']>): CheckerDeps {
  return { ...deps, cluster: { ...deps.cluster, ...members } }
}

function withMonitor(deps: CheckerDeps, members: Partial<FeedMonitor>): CheckerDeps {
  return withCluster(deps, { monitor: { ...deps.cluster.monitor, ...members } })
}

function withStatus(deps: CheckerDeps, fields: Partial<ReturnType<Gateway['status']>>): CheckerDeps {
  const gateway = deps.cluster.runningGateway() as Gateway
  const status = () => ({ ...gateway.status(), ...fields })
  return withCluster(deps, { runningGateway: () => override(gateway, { status }) })
}

/** Lets the checker of suspect state read from a gateway whose only member has these conditions, and ends the run. */
async function readForgedAccount(
  deps: CheckerDeps,
  { balance, conditions }: { readonly balance: string; readonly conditions: readonly ConditionCode[] },
): Promise<void> {
  const gateway = deps.cluster.runningGateway() as Gateway
  const replicas = gateway.status().replicas.map((member) => ({ ...member, conditions }))
  const status = () => ({ ...gateway.status(), masters: [], replicas })
  const handle = async () => ({ status: 200, headers: {}, body: utf8(JSON.stringify({ result: balance })) })
  const runningGateway = () => override(gateway, { status, handle })
  const checker = createSuspectStateChecker(withCluster(deps, { runningGateway }))
  checker.onSample?.()
  await setImmediate()
  checker.onEnd?.(decisions)
}

function servedAt({ number, hash }: BuiltBlock) {
  return { head: { number, hash, position: 0, ageSeconds: 0 } }
}

function exchange(query: Query, item: ResponseItem, fields: Partial<Exchange> = {}): Exchange {
  const outcome = { kind: 'responded', status: 200, head, items: [item] } as const
  return {
    user: 'user',
    sentMs: 0,
    receivedMs: 1,
    minBlock: 0,
    isInBurst: false,
    queries: [query],
    outcome,
    ...fields,
  }
}

function response(query: Query, item: ResponseItem, fields: Partial<Exchange> = {}): ResponseAtBlock {
  return { exchange: exchange(query, item, fields), items: [item], block: head }
}

/** Serves the head and its parent, one after the other, and ends the run. */
function serveTwoBlocks(checker: Checker, isReversed: boolean): void {
  const [first, second] = isReversed ? [head, parent] : [parent, head]
  checker.onResponse?.({ ...response(BALANCE, OK), block: first })
  checker.onResponse?.({ ...response(BALANCE, OK, LATER), block: second })
  checker.onEnd?.(decisions)
}

/** Reports the replica's last commit, with some members of its view replaced. */
function commit(checker: Checker, tamper: (storeView: StoreView) => Partial<StoreView>): void {
  withView(openStore(replica.disk.kv, { compress: noCompression }), (storeView) =>
    checker.onCommit?.(replica.process.name, override(storeView, tamper(storeView))),
  )
}

function sampleAt(checker: Pick<Checker, 'onSample'>, { scheduler }: World, atMs: number): void {
  scheduler.after(atMs, undefined, () => checker.onSample?.())
  scheduler.turn(atMs)
}

/** Returns a record with which the master skips from the head's parent to the head. */
function rebaseRecord(): Uint8Array {
  const startBlock = { chainConfig: '{}', hashesBelow: new Uint8Array() }
  const body = {
    kind: 'rebase',
    after: parent,
    base: head,
    baseHeader: Uint8Array.of(0xc0),
    startBlock,
  } as const
  return encodeRecord({ ...decodeRecord(records.at(-1)?.bytes as Uint8Array), body })
}

/** Returns the plan of a fork whose rules no master can get, and whose node offers a complete source. */
function forkPlan({ random }: World): ForkPlan {
  const plan = new ForkPlan({ masters: 1, blockMs: 250, blocksBefore: 0 }, random, { isForGaps: true })
  plan.heal()
  return plan
}

function healedCheckers(deps: CheckerDeps) {
  const checkers = createCheckers(withCluster(deps, { masters: [], replicas: [] }), genesis, {
    scenario: 'calm',
    forkPlan: undefined,
  })
  checkers.requireResponses()
  return checkers
}
