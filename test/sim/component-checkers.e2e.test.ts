/** Tests that the checkers of the control store and head switch simulations can fail, as checkers.e2e.test.ts does. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Control } from '#cluster/control/control.ts'
import { NO_MEMBERS } from '#cluster/control/raft/membership.ts'
import { createRaft, type Raft } from '#cluster/control/raft/state.ts'
import { defaultSettings, raftOptionsOf } from '#cluster/control/server/settings.ts'
import { ControlCluster } from '#sim/control/cluster.ts'
import { RaftChecker } from '#sim/control/raft-checker.ts'
import { startIdleProcess } from '#sim/control/run-seed.ts'
import { Workload } from '#sim/control/workload.ts'
import { authoritySpec } from '#sim/head-switch/authority-model.ts'
import { SMALL, SMALL_GROUP } from '#sim/head-switch/explore.ts'
import { GroupHarness, type HarnessGateway, LEASE_MS } from '#sim/head-switch/harness.ts'
import { headSwitchSpec } from '#sim/head-switch/model.ts'
import type { Spec } from '#sim/head-switch/spec.ts'
import { createWorld, type World } from '#sim/world/world.ts'
import { createDriver } from './runner/in-process.ts'

const drive = createDriver()

testChecker('control/raft-checker', /committed a conflicting entry/, (world, isWrong) => {
  const checker = new RaftChecker(world)
  checker.check(raftWith(1, ['a']), 0)
  checker.check(raftWith(1, [isWrong ? 'b' : 'a']), 0)
})

testChecker('control/raft-checker', /is the second leader of its term/, (world, isWrong) => {
  const checker = new RaftChecker(world)
  checker.check(asLeader(raftWith(1, [])), 0)
  checker.check(asLeader(raftWith(isWrong ? 1 : 2, [])), 0)
})

testChecker('control/raft-checker', /leads without the committed entry/, (world, isWrong) => {
  const checker = new RaftChecker(world)
  checker.check(raftWith(1, ['a']), 0)
  checker.check(asLeader(raftWith(2, isWrong ? [] : ['a'])), 0)
})

testChecker('control/cluster', /has divergent state/, async (world, isWrong) => {
  const cluster = new ControlCluster(world, 3)
  await pass(world, 1_500)
  const member = cluster.machines[0]?.member
  if (member && isWrong) member.store.revision++
  cluster.checkInvariants()
})

testChecker('control/workload', /not linearizable/, (world, isWrong) =>
  runWorkload(world, () => (isWrong ? { get: async () => undefined } : {})),
)

testChecker('control/workload', /a watch delivered revision/, (world, isWrong) =>
  runWorkload(world, (control) => ({
    async *watch(...args) {
      for await (const changes of control.watch(...args)) yield isWrong ? [...changes, ...changes] : changes
    },
  })),
)

testChecker('head-switch/harness', /serves position \d+, after position/, async (world, isWrong) => {
  const { harness, coordinator } = await startGroup(world)
  const served = harness.lastServed
  if (served && isWrong) harness.lastServed = { ...served, position: served.position + 1 }
  void harness.request(coordinator)
  await pass(world, LEASE_MS)
})

testChecker('head-switch/harness', /two coordinators have authority/, async (world, isWrong) => {
  const { harness, coordinator } = await startGroup(world)
  if (isWrong) for (const gateway of harness.gateways) gateway.group = coordinator.group
  harness.checkInvariants()
})

testChecker('head-switch/model', /after block 1 was served/, (world, isWrong) =>
  act(world, headSwitchSpec(SMALL), (model) => void (model.served = [Number(isWrong)])),
)

testChecker('head-switch/authority-model', /term 1 has authority during term 2/, (world, isWrong) =>
  act(
    world,
    authoritySpec({ ...SMALL_GROUP, voters: 1 }),
    (model) => void (model.stored = { ...model.stored, term: isWrong ? 2 : 1 }),
  ),
)

/** Registers the test of a checker: its file in sim/, the violation that it must report, and the history. */
function testChecker(
  file: string,
  violation: RegExp,
  feed: (world: World, isWrong: boolean) => unknown,
): void {
  test(`${file} accepts a correct history, and reports ${violation} in a wrong one`, async () => {
    const judge = async (isWrong: boolean): Promise<string> => {
      const world = createWorld(1, 'short')
      await feed(world, isWrong)
      return world.violation()?.message ?? 'accepted'
    }
    assert.equal(await judge(false), 'accepted')
    assert.match(await judge(true), violation)
  })
}

function pass({ scheduler }: World, ms: number): Promise<void> {
  const untilMs = scheduler.nowMs() + ms
  return drive(() => scheduler.turn(untilMs))
}

/** Returns a member in `term` that has committed these entries of term 1. */
function raftWith(term: number, committed: readonly string[]): Raft {
  return createRaft(
    { ...raftOptionsOf({ ...defaultSettings, id: 1 }), leaseMs: 0 },
    {
      hardState: { term, vote: 0, commit: 1 + committed.length },
      snapshot: { index: 1, term: 1, membership: { ...NO_MEMBERS, voters: [1, 2, 3] } },
      entries: committed.map((data, i) => ({ index: i + 2, term: 1, data })),
    },
  )
}

function asLeader(raft: Raft): Raft {
  return Object.assign(raft, { role: { kind: 'leader' } })
}

/** Runs the workload on a store with one member, with `tamper` between the store and its user. */
async function runWorkload(world: World, tamper: (control: Control) => Partial<Control>): Promise<void> {
  const incarnation = startIdleProcess(world, 'user')
  const control = new ControlCluster(world, 1).client(incarnation)
  const user = { ...incarnation, control: { ...control, ...tamper(control) } }
  const workload = new Workload({ keys: 1, pauseMs: 100, leaseMs: 200, nowMs: () => world.scheduler.nowMs() })
  void workload.watch(user)
  void workload.runOperations(user)
  await pass(world, 1_500)
  workload.stop()
  await pass(world, 500)
  for (const violation of workload.violations()) world.violate('control', violation)
}

async function startGroup(world: World) {
  const harness = new GroupHarness(world)
  harness.addFeed()
  for (const { process } of harness.gateways) process.start()
  await pass(world, 10 * LEASE_MS)
  return { harness, coordinator: harness.coordinator() as HarnessGateway }
}

/** Applies one action to the initial state of a model. */
function act<M>(world: World, spec: Spec<M>, apply: (model: M) => void): void {
  const violation = spec.act(spec.create(), { actor: 'test', what: 'changes the state', apply })
  if (violation !== undefined) world.violate('P3', violation)
}
