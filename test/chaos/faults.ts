/**
 * Fault injection for masters, their execution clients and the Kafka brokers. Faults are drawn from a seed,
 * so a run can be reproduced.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Prng } from '#lib/prng.ts'
import { waitForNewBlocks } from '#test/e2e/cluster/assertions.ts'
import { type KafkaRig, leadingBrokerOf } from '#test/e2e/cluster/rig.ts'
import type { DrivenClient } from '#test/e2e/geth/driven-client.ts'
import type { DroverProcess } from '#test/support/drover-process.ts'
import type { KafkaBroker } from '#test/support/kafka-broker.ts'

export interface PlannedFault {
  /** `m1`, `c1` (the execution client of m1), `b1`, or `b-leader` (the broker that leads at that moment). */
  readonly victim: string
  readonly action: FaultAction
  /** Delay from the start of the round to the fault. */
  readonly afterMs: number
  /** Duration of the fault. */
  readonly forMs: number
}

const ACTIONS = {
  master: ['kill', 'restart', 'pause', 'pause'],
  client: ['kill', 'wipe', 'restart', 'pause', 'hold', 'late'],
  broker: ['kill', 'restart', 'pause'],
} as const

export type FaultAction = (typeof ACTIONS)[keyof typeof ACTIONS][number]

const AT_ONCE_MAX = 3
const AFTER_MS_MAX = 1_500
const DOWN_MS_MAX = 3_000
const PAUSE_MS_MIN = 1_000
const LATE_MS_MIN = 100
const LATE_MS_MAX = 3_000

/**
 * Draws the faults of one round, each with a different victim. At most one victim is a broker, so that the
 * others can take over.
 *
 * @param plan `masters` is 0 for broker faults only. `pauseMsMax` is the longest pause; pause lengths are
 *   log-uniform.
 */
export function drawFaults(
  prng: Prng,
  plan: { readonly masters: number; readonly brokers: number; readonly pauseMsMax: number },
): PlannedFault[] {
  const named = (prefix: string, count: number): string[] =>
    Array.from({ length: count }, (_, i) => `${prefix}${i + 1}`)
  const masters = [...named('m', plan.masters), ...named('c', plan.masters)]
  const brokers = plan.brokers === 1 ? ['b1'] : [...named('b', plan.brokers), 'b-leader']
  const victims = [...masters.map((one) => [one]), brokers]
  const count = Math.min(prng.between(1, AT_ONCE_MAX), victims.length)
  return Array.from({ length: count }, () => {
    const kind = prng.pick(victims)
    victims.splice(victims.indexOf(kind), 1)
    const victim = prng.pick(kind)
    const action = prng.pick<FaultAction>(ACTIONS[roleOf(victim)])
    const isPause = action === 'pause' || action === 'hold' || action === 'late'
    const pauseMs = Math.round(PAUSE_MS_MIN * (plan.pauseMsMax / PAUSE_MS_MIN) ** prng.unit())
    const downMs = prng.between(0, DOWN_MS_MAX)
    return { victim, action, afterMs: prng.between(0, AFTER_MS_MAX), forMs: isPause ? pauseMs : downMs }
  })
}

export function describe(faults: readonly PlannedFault[]): string {
  return faults.map(({ victim, action, forMs }) => `${action} ${victim} ${forMs} ms`).join(', ')
}

/** Injects a fault, and resolves when the victim has been restarted or resumed. */
export async function injectFault(rig: KafkaRig, fault: PlannedFault): Promise<void> {
  await sleep(fault.afterMs)
  const index = Number(fault.victim.slice(1)) - 1
  const [master, client] = [rig.cluster.masters[index], rig.network.clients[index]]
  const role = roleOf(fault.victim)
  if (role === 'broker')
    await injectBrokerFault(rig, rig.brokers[index] ?? (await leadingBrokerOf(rig)), fault)
  else if (role === 'master') await injectMasterFault(master as DroverProcess, fault)
  else await injectClientFault(client as DrivenClient, fault)
}

async function injectMasterFault(master: DroverProcess, { action, forMs }: PlannedFault): Promise<void> {
  if (action === 'pause') {
    master.signal('SIGSTOP')
    await sleep(forMs)
    master.signal('SIGCONT')
    return
  }
  await (action === 'kill' ? master.kill('SIGKILL') : master.stop())
  await sleep(forMs)
  await master.start()
}

async function injectClientFault(client: DrivenClient, { action, forMs }: PlannedFault): Promise<void> {
  if (action === 'pause') {
    client.node.pause()
    await sleep(forMs)
    client.node.resume()
  } else if (action === 'hold') {
    client.hold()
    await sleep(forMs)
    client.release()
  } else if (action === 'late') {
    client.delayMs = Math.min(Math.max(forMs, LATE_MS_MIN), LATE_MS_MAX)
    await sleep(forMs)
    client.delayMs = 0
  } else if (action === 'restart') await client.restart()
  else await client.kill({ wipe: action === 'wipe', downMs: forMs })
}

/** Injects a broker fault. The broker comes back only after the others have made progress without it. */
async function injectBrokerFault(
  rig: KafkaRig,
  broker: KafkaBroker,
  { action, forMs }: PlannedFault,
): Promise<void> {
  if (action === 'pause') broker.pause()
  else await broker.stop(action === 'kill' ? 'SIGKILL' : 'SIGTERM')
  try {
    await sleep(forMs)
    if (rig.brokers.length > 1) await waitForNewBlocks(rig.cluster.gateway.url, 1)
  } finally {
    if (action === 'pause') broker.resume()
    else await broker.start()
  }
}

function roleOf(victim: string): keyof typeof ACTIONS {
  if (victim.startsWith('b')) return 'broker'
  return victim.startsWith('m') ? 'master' : 'client'
}
