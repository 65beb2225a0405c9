/**
 * The `status` scenario: the cluster of `zones.ts` goes through one fault, or two at once (`fault/status-faults.ts`).
 * Once the faults have lasted 30 s, and again 30 s after they are healed, an observer on one of the hosts or outside
 * them runs `drover status`, and `checker/truthful-status.ts` judges the verdict.
 */
import { aborted } from '#base/lib/abort.ts'
import { assert } from '#base/lib/assert.ts'
import type { CheckerDeps } from '#sim/checker/checker.ts'
import { StatusChecker } from '#sim/checker/truthful-status.ts'
import { STATUS_FAULTS } from '#sim/fault/status-faults.ts'
import { callerProgram } from '#sim/user/caller.ts'
import type { Exchange } from '#sim/user/exchange.ts'
import { SimProcess } from '#sim/world/process.ts'
import type { Runner } from './hosts.ts'
import type { ScenarioOptions } from './options.ts'
import { placeInZones } from './zones.ts'
import { COLLECT_TIMEOUT_MS } from '#cluster/status/reports/collect.ts'

const START_MS = 10_000
const SETTLE_MS = 30_000
/** A condition may end too early, so a fault is checked again later. */
const RECHECK_MS = 10_000

/** Creates the scenario's callers and its course, without starting them. */
export function createStatusScenario(
  options: ScenarioOptions,
  deps: CheckerDeps & { readonly onExchange: (exchange: Exchange) => void },
) {
  const { world, network, cluster } = deps
  const random = world.random.child('status')
  const nowMs = (): number => world.scheduler.nowMs()
  const drawn = Array.from({ length: random.between(1, 2) }, () => random.pick(Object.keys(STATUS_FAULTS)))
  const names = options.fault === undefined ? drawn : [options.fault]
  network.topology.roundTripMs = options.roundTripMs ?? random.pick([0, 80])
  const checker = new StatusChecker(deps)
  const callers = cluster.gateways.map(({ name: gateway }, i) => {
    const program = callerProgram({
      ...deps,
      gateway,
      nowMs,
      intervalMs: 400,
      onRequest(purpose) {
        const record = purpose === 'head' || purpose === 'send' ? checker.onRequest(gateway) : undefined
        return (exchange) => [deps.onExchange, record].forEach((check) => check?.(exchange))
      },
    })
    return new SimProcess(`caller-${i}`, world, program)
  })
  const observer = new SimProcess('observer', world, ({ signal }) => aborted(signal))
  const hosts = placeInZones(cluster, callers, network)
  if (random.chance(0.5)) random.pick(hosts).push(observer)

  const run = async ({ runUntil, runWhile }: Runner): Promise<void> => {
    const checkAfter = async (waitMs: number, phase: 'fault' | 'recovered'): Promise<void> => {
      await runUntil(nowMs() + waitMs)
      const incarnation = observer.incarnation()
      if (incarnation === undefined) return // its host is down
      let isRunning = true
      incarnation.after(0, () => void checker.check(incarnation, phase).finally(() => (isRunning = false)))
      await runWhile(() => isRunning, nowMs(), 2 * COLLECT_TIMEOUT_MS)
      if (isRunning) world.violate('status', 'the collection of reports has not ended')
    }
    await runUntil(START_MS)
    for (const process of [observer, ...callers]) process.start()
    await runUntil(nowMs() + random.between(500, 2_500))
    const coordinator = cluster.gateways.findIndex(
      (_, i) => cluster.runningGateway(i)?.status().group?.isCoordinator,
    )
    const stage = {
      ...deps,
      random,
      hosts,
      slow: checker.slow,
      coordinator,
      follower: (coordinator + 1) % 3,
      third: (coordinator + 2) % 3,
    }
    world.trace.line('faults', names.join(' and '))
    const heals = names.map((name) => {
      const inject = STATUS_FAULTS[name]
      assert(inject !== undefined, 'the fault must be one of the table')
      return inject(stage)
    })
    for (const waitMs of [SETTLE_MS, RECHECK_MS]) await checkAfter(waitMs, 'fault')
    world.trace.line('faults', 'healed')
    for (const heal of heals.toReversed()) heal()
    await checkAfter(SETTLE_MS, 'recovered')
  }
  return {
    callers: [...callers, observer],
    run,
    onSample: () => checker.onSample(),
    summary: () => undefined,
  }
}
