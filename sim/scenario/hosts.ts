/**
 * The `hosts` scenario: the cluster of `zones.ts` goes through one outage (`fault/host-faults.ts`), while each gateway
 * has a caller and a subscriber. A run waits until the cluster is whole, injects the fault, heals it, and waits until
 * the cluster is whole again.
 */
import { assert } from '#base/lib/assert.ts'
import { AvailabilityChecker, type OutageCost } from '#sim/checker/availability.ts'
import type { CheckerDeps } from '#sim/checker/checker.ts'
import { HOST_FAULTS, type Stage } from '#sim/fault/host-faults.ts'
import { callerProgram } from '#sim/user/caller.ts'
import type { Exchange } from '#sim/user/exchange.ts'
import { SimProcess } from '#sim/world/process.ts'
import type { ScenarioOptions } from './options.ts'
import { placeInZones } from './zones.ts'

const START_MS_MAX = 15_000
/** Time for the callers to learn the finalized block, and for the control store to change its leader. */
const CALM_MS = 1_500
/** Longer than a read waits for a lease. */
const OUTAGE_MS = 12_000
const ROUND_TRIPS_MS = [0, 80, 160]

export interface OutageSummary extends OutageCost {
  readonly fault: string
  readonly roundTripMs: number
}

export interface Runner {
  runUntil(untilMs: number): Promise<void>
  runWhile(shouldContinue: () => boolean, fromMs: number, maxMs: number, stepMs?: number): Promise<void>
}

export function createHosts(
  options: ScenarioOptions,
  deps: CheckerDeps & { readonly onExchange: (exchange: Exchange) => void },
) {
  const { world, network, cluster, consensus } = deps
  const random = world.random.child('hosts')
  const drawn = random.chance(0.4) ? 'random' : random.pick(Object.keys(HOST_FAULTS))
  const drawnRoundTripMs = random.pick(ROUND_TRIPS_MS)
  const { fault: name = drawn, roundTripMs = drawnRoundTripMs } = options
  const fault = HOST_FAULTS[name]
  assert(fault !== undefined, 'the fault must be one of the table')
  network.topology.roundTripMs = roundTripMs
  const nowMs = (): number => world.scheduler.nowMs()
  const checker = new AvailabilityChecker(deps)
  const callers = cluster.gateways.map(({ name: gateway }, i): SimProcess => {
    const program = callerProgram({
      ...deps,
      gateway,
      nowMs,
      onRequest(purpose) {
        const judge = checker.onRequest(i, purpose, callers[i]?.incarnation())
        return (exchange) => [deps.onExchange, judge].forEach((check) => check(exchange))
      },
    })
    return new SimProcess(`caller-${i}`, world, program)
  })
  const hosts = placeInZones(cluster, callers, network)

  function findRoles(): Pick<Stage, 'coordinator' | 'follower' | 'third'> {
    const coordinator = cluster.gateways.findIndex(
      (_, i) => cluster.runningGateway(i)?.status().group?.isCoordinator,
    )
    const step = random.between(1, 2)
    return { coordinator, follower: (coordinator + step) % 3, third: (coordinator + 2 * step) % 3 }
  }

  const run = async ({ runUntil, runWhile }: Runner): Promise<void> => {
    await runWhile(() => checker.findDefect() !== undefined, nowMs(), START_MS_MAX)
    const defect = checker.findDefect()
    if (defect !== undefined) return world.violate('live', `the cluster has not started: ${defect}`)
    for (const caller of callers) caller.start()
    const roles = findRoles()
    if (fault.storeLeader !== undefined) cluster.control.transferLeadership(roles[fault.storeLeader])
    await runUntil(nowMs() + CALM_MS + random.between(0, 1_000))
    // A fault costs most during a head switch, which a random moment would rarely hit.
    if (random.chance(0.6)) {
      const { head } = consensus.canonical()
      await runWhile(() => consensus.canonical().head === head, nowMs(), START_MS_MAX, 5)
      await runUntil(nowMs() + random.between(0, 40 + 3 * roundTripMs))
    }
    const leader = cluster.control.leader()?.name
    world.trace.line(
      'faults',
      `${name} at ${roundTripMs} ms; ${JSON.stringify(roles)}, ${leader} leads the store`,
    )
    const outage = fault.inject({ ...deps, ...roles, random, hosts })
    checker.begin(outage)
    await runUntil(
      nowMs() + (fault.durationMs ?? (random.chance(0.7) ? OUTAGE_MS : random.between(200, OUTAGE_MS))),
    )
    world.trace.line('faults', `${name} is healed`)
    outage.heal()
    checker.healed()
    await runWhile(() => nowMs() < checker.recoveredMs() + CALM_MS, nowMs(), Infinity)
  }
  return {
    callers,
    run,
    onSample: () => checker.onSample(),
    summary: (): OutageSummary => ({ fault: name, roundTripMs, ...checker.cost }),
  }
}

export function describeOutage(summary: OutageSummary): string {
  const { fault, roundTripMs, heldMs, lagMs, recoveryMs, failedReads, readsWithoutLease } = summary
  return `${fault} at ${roundTripMs} ms: spared gateways held reads for ${heldMs.toFixed(0)} ms and lagged by ${lagMs.toFixed(0)} ms, ${failedReads} reads failed, ${readsWithoutLease} were served without a lease, recovery took ${recoveryMs.toFixed(0)} ms`
}
