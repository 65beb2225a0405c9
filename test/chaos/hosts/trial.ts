/**
 * Runs one fault on a cluster that is well: injects it, holds it until its effects have been seen, heals it, and waits
 * until the cluster is well again. No step has a tight deadline, so a slow machine only makes it take longer.
 */
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ClusterStatus } from '#cluster/status/contract.ts'
import { messageOf } from '#base/lib/fault.ts'
import { VIOLATIONS } from '#test/consistency/checker.ts'
import { scaled } from '#test/support/wait.ts'
import { BLOCK_MS } from './chain.ts'
import type { HostCluster } from './cluster.ts'
import { dropOf } from './cuts.ts'
import { type Fault, type Plan, timeUntilUsed } from './faults.ts'
import { judge, outstanding, type Read, seconds, type StatusRun, type Trial } from './judge.ts'
import type { Traffic } from './traffic.ts'

/** Longer than a read waits before it is refused. */
const HOLD_MS = 8_000
/** How much longer a fault is held while an effect is outstanding. */
const PATIENCE_MS = scaled(30_000)
const RECOVERY_MS = scaled(120_000)
/** The fault is held until the reads that were sent in its first seconds have ended. */
const ONSET_MS = 2_000
/** The status is first read this long before the least duration ends, because it may take that long. */
const STATUS_LEAD_MS = 3_000
const POLL_MS = 250
/** Routing has this long to follow a new delay, before the share of local reads is counted. */
const ADAPT_MS = 10_000
const LOCAL_SHARE_MIN = 0.9
/** No fault delays `/ready` or the test's own timers. If they are late by this much, a process had no CPU. */
const STARVED_MS = 300

export interface Outcome {
  readonly violations: readonly string[]
  readonly trial: Trial
  /** What happened, for the fault's line. */
  readonly summary: string
}

export async function runTrial(fault: Fault, cluster: HostCluster, traffic: Traffic): Promise<Outcome> {
  const cast = await cluster.cast()
  const plan = fault.plan(cast)
  if (plan.storeLeader !== undefined) await cluster.moveStoreLeader(plan.storeLeader)
  const countsBefore = { ...traffic.clients.checker.counts }
  const statuses: StatusRun[] = []
  const ownDelay = monitorEventLoopDelay({ resolution: 50 })
  ownDelay.enable()
  const faultMs = performance.now()
  const snapshot = (healMs: number): Trial => {
    const since = <T extends { sentMs: number }>(all: readonly T[]): T[] =>
      all.filter(({ sentMs }) => sentMs >= faultMs)
    const { reads, probes, transactions, notifications } = traffic
    const lists = {
      reads: since(reads),
      probes: since(probes),
      transactions: since(transactions),
      notifications,
    }
    return { expected: plan, gateways: cluster.gateways, faultMs, healMs, statuses, ...lists }
  }

  const heal = await inject(plan, cluster)
  await hold(plan, cluster, { statuses, current: () => snapshot(Infinity) })
  const healMs = performance.now()
  await heal()
  const problems: string[] = []
  const newAddressMs = await reboot(plan, cluster).catch((error) => void problems.push(messageOf(error)))
  const unwell = await waitUntilWell(cluster, traffic)
  ownDelay.disable()

  const trial = snapshot(healMs)
  const slowestMs = Math.max(
    ownDelay.max / 1e6,
    ...trial.probes.filter(({ isReady }) => isReady).map(durationOf),
  )
  const isStarved = slowestMs > STARVED_MS
  const spared = trial.reads.filter(
    ({ gateway, error }) => error === undefined && !plan.mayFail?.includes(gateway),
  )
  const heldMs = Math.max(0, ...spared.map(durationOf))
  const localShare = localShareOf(trial, plan)
  // A busy CPU also makes a read slow, so a starved run cannot tell.
  if (localShare !== undefined && !(localShare >= LOCAL_SHARE_MIN) && !isStarved)
    problems.push(`only ${percent(localShare)} % of the reads were faster than a round trip between zones`)
  for (const kind of VIOLATIONS) {
    const count = traffic.clients.checker.counts[kind] - countsBefore[kind]
    if (count > 0) problems.push(`the history checker found ${count} ${kind}`)
  }
  const summary = [
    plan.detail ??
      `coordinator ${cast.coordinator}${plan.mayFail?.length ? `, ${plan.mayFail.join(' and ')} may fail` : ''}`,
    `${seconds(healMs - faultMs)} and ${seconds(performance.now() - healMs)} to recover`,
    ...describeTraffic(trial, heldMs),
    ...(newAddressMs === undefined ? [] : [`replica used ${seconds(newAddressMs)} after it was ready`]),
    ...(localShare === undefined ? [] : [`${percent(localShare)} % crossed no zone`]),
    ...(isStarved ? [`STARVED: a process waited ${seconds(slowestMs)} for the CPU`] : []),
  ].join('; ')
  const violations = [
    ...judge(trial),
    ...problems,
    ...(unwell === undefined ? [] : [`no recovery: ${unwell}`]),
  ]
  return { violations, trial, summary }
}

/**
 * Waits until every gateway is ready and has sent its subscriber a new head, all earlier requests have ended, and the
 * status finds every member at the head and no path broken. Returns what is still amiss at the timeout.
 */
export async function waitUntilWell(cluster: HostCluster, traffic: Traffic): Promise<string | undefined> {
  const sinceMs = performance.now()
  const amiss = async (): Promise<string | undefined> => {
    for (const name of cluster.gateways) {
      const last = <T extends { gateway: string }>(all: readonly T[]) =>
        all.findLast(({ gateway }) => gateway === name)
      if (!last(traffic.probes)?.isReady) return `${name} is not ready`
      if ((last(traffic.notifications)?.builtMs ?? 0) < Math.max(sinceMs, performance.now() - 2 * BLOCK_MS))
        return `the subscriber of ${name} gets no new heads`
    }
    if (traffic.reads.some(({ sentMs, doneMs }) => sentMs < sinceMs && doneMs === undefined))
      return 'a read hangs'
    if (traffic.transactions.some(({ sentMs, outcome }) => sentMs < sinceMs && outcome === 'pending'))
      return 'a transaction is pending'
    if (await cluster.isEtcdRetransmitting()) return 'the members of etcd have not reconnected'
    const status = await cluster.status(cluster.gateways[0] as string)
    if (typeof status === 'string') return `drover status failed: ${status}`
    if (isWell(status)) return undefined
    await sleep(BLOCK_MS)
    return describeStatus(status)
  }
  for (; ; await sleep(POLL_MS)) {
    const exited = cluster.findExited()
    if (exited !== undefined) return `drover run has exited on ${exited}`
    const problem = await amiss()
    if (problem === undefined || performance.now() > sinceMs + RECOVERY_MS) return problem
  }
}

export function isWell({ verdict, unreachable, members, gateways }: ClusterStatus): boolean {
  return (
    ['ok', 'warning'].includes(verdict.level) &&
    unreachable.length === 0 &&
    members.every(({ state }) => state === 'at head') &&
    gateways.every(({ service }) => service === 'serving')
  )
}

export function describeStatus({ verdict, unreachable, members }: ClusterStatus): string {
  return JSON.stringify({ verdict, unreachable, states: members.map(({ id, state }) => `${id} ${state}`) })
}

/** Injects a fault, and returns the function that heals it. */
async function inject(plan: Plan, cluster: HostCluster): Promise<() => Promise<void>> {
  const { network } = cluster
  const healed = new AbortController()
  const drops = (plan.cuts ?? []).map((cut) => dropOf(cut, cluster.layout))
  await network.drop(...drops)
  if (plan.kills !== undefined) await cluster.kill(plan.kills)
  if (plan.roundTripMs !== undefined) await network.delay(plan.roundTripMs)
  await plan.inject?.(cluster, healed.signal)
  const flap = async (everyMs: number): Promise<void> => {
    for (let isCut = true; await sleep(everyMs, true, healed).catch(() => false); isCut = !isCut)
      await (isCut ? network.heal() : network.drop(...drops))
  }
  const flapping = plan.flapMs === undefined ? undefined : flap(plan.flapMs)
  return async () => {
    healed.abort()
    await flapping
    // Before the cuts are healed, so that no peer learns that its connections to the old address are dead.
    if (plan.moves) await network.readdress(plan.kills as string)
    await network.heal()
    cluster.resetClocks()
  }
}

/** Returns when the fault's effects have been seen. It reads the status on one side of the fault and on the other. */
async function hold(
  plan: Plan,
  cluster: HostCluster,
  { statuses, current }: { readonly statuses: StatusRun[]; current(): Trial },
): Promise<void> {
  const { faultMs } = current()
  const endMs = faultMs + (plan.holdMs ?? HOLD_MS)
  const alive = cluster.gateways.filter((host) => host !== plan.kills)
  const inside = alive.find((host) => host === plan.cuts?.[0]?.from.host)
  const hosts = [inside, alive.find((host) => host !== inside)].filter((host) => host !== undefined)
  await sleep(endMs - STATUS_LEAD_MS - performance.now())
  for (let isDue = true; ; await sleep(POLL_MS)) {
    const sentMs = performance.now()
    if (isDue)
      await Promise.all(
        hosts.map(async (host) =>
          statuses.push({ host, sentMs, status: await cluster.status(host), doneMs: performance.now() }),
        ),
      )
    const trial = current()
    const awaited = outstanding(trial)
    const isWaiting = trial.reads.some(
      (read) => read.sentMs < faultMs + ONSET_MS && read.doneMs === undefined,
    )
    const nowMs = performance.now()
    if (nowMs > endMs + PATIENCE_MS || (nowMs > endMs && awaited.length === 0 && !isWaiting)) return
    const hasRefusal = trial.probes.some(({ isReady, sentMs }) => !isReady && sentMs > nowMs - BLOCK_MS)
    const isOld = nowMs > (statuses.at(-1)?.doneMs ?? 0) + BLOCK_MS
    isDue = isOld && (hasRefusal || awaited.some((text) => text.startsWith('the status')))
  }
}

/** Starts a killed host. Returns how soon its replica was used, if that has a new address. */
async function reboot({ kills, moves }: Plan, cluster: HostCluster): Promise<number | undefined> {
  if (kills === undefined) return undefined
  const isMeasured = moves && cluster.gateways.includes(kills)
  return (await Promise.all([isMeasured ? timeUntilUsed(cluster, kills) : undefined, cluster.boot(kills)]))[0]
}

/** Returns the share of uncached reads that were faster than a round trip between zones, and so cannot have crossed one. */
function localShareOf({ reads, faultMs, healMs }: Trial, { roundTripMs }: Plan): number | undefined {
  if (roundTripMs === undefined) return undefined
  const counted = reads.filter(
    ({ uncached, sentMs }) => uncached && sentMs > faultMs + ADAPT_MS && sentMs < healMs,
  )
  return counted.filter((read) => durationOf(read) < roundTripMs).length / counted.length
}

function describeTraffic({ gateways, reads, transactions }: Trial, heldMs: number): string[] {
  const failed = gateways.map(
    (name) => reads.filter(({ gateway, error }) => gateway === name && error).length,
  )
  const ageMs = Math.max(
    0,
    ...reads.map(({ uncached, sentMs }) => sentMs - (uncached?.headBuiltMs ?? sentMs)),
  )
  const refused = transactions.filter(({ outcome }) => outcome === 'refused').length
  return [
    `${reads.length} reads, ${failed.join('/')} failed, slowest ${seconds(heldMs)}`,
    `oldest head ${seconds(ageMs)}`,
    `${transactions.length} transactions${refused > 0 ? `, ${refused} refused` : ''}`,
  ]
}

const durationOf = ({ sentMs, doneMs = sentMs }: Pick<Read, 'sentMs' | 'doneMs'>): number => doneMs - sentMs
const percent = (share: number): number => Math.floor(100 * share)
