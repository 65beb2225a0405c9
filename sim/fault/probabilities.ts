/**
 * Fault names and their probabilities per injector tick (`plan.ts`). A scenario is a set of enabled faults.
 * `mixed` gives each seed its own subset and intensities, because faults that always occur together mask each
 * other.
 */
import type { Prng } from '#base/lib/prng.ts'

export const FAULTS = [
  'kill', 'stop', 'killAtCommit', 'powerLoss', 'pause', 'breakConnection', 'partition', 'isolate', 'slowNetwork', 'slowDisk', 'fullDisk',
  'failingDisk', 'fullStore', 'clockRate', 'clockJump', 'clientRestart', 'clientSlow', 'clientSilent', 'reorg', 'split',
  'gatewayRestart', 'replicaLags', 'killInSwitch', 'sleep', 'wrongReplica', 'stall', 'storeUnreachable',
  'replicaOutage', 'throttle', 'masterOutage', 'localStoreFails', 'clientLosesWitnesses', 'sourcesWithheld', 'clientLies',
  'pipelineStall', 'gap', 'threadStall',
] as const // biome-ignore format: one table
export type FaultName = (typeof FAULTS)[number]

export type Probabilities = Readonly<Record<FaultName, number>>

export const SCENARIOS = [
  'calm',
  'mixed',
  'crashes',
  'network',
  'disk',
  'reorgs',
  'clocks',
  'lagging',
  'interrupted-reorgs',
  'tries',
  'deep-reorgs',
  'maintenance',
  'paused-masters',
  'faulty-replicas',
  'attached',
  'dishonest-master',
  'gateways',
  'dropped-blocks',
  'replica-outage',
  'stalls',
  'throttled',
  'local-proving',
  'unknown-forks',
  'gaps',
  'zones',
  'hosts',
  'status',
  'power',
] as const
export type ScenarioName = (typeof SCENARIOS)[number]

/** Maximum probability of each fault per tick (per block for `reorg` and `split`). */
const MAX_PROBABILITIES: Probabilities = {
  kill: 0.06,
  stop: 0.03,
  killAtCommit: 0.04,
  powerLoss: 0.03,
  pause: 0.05,
  breakConnection: 0.12,
  partition: 0.04,
  isolate: 0.02,
  slowNetwork: 0.03,
  slowDisk: 0.03,
  fullDisk: 0.02,
  failingDisk: 0.03,
  fullStore: 0.02,
  clockRate: 0.02,
  clockJump: 0.02,
  clientRestart: 0.03,
  clientSlow: 0.04,
  clientSilent: 0.04,
  reorg: 0.3,
  split: 0.15,
  gatewayRestart: 0.05,
  replicaLags: 0.06,
  killInSwitch: 0.15,
  sleep: 0.06,
  wrongReplica: 0.05,
  stall: 0.05,
  storeUnreachable: 0.04,
  replicaOutage: 0.1,
  throttle: 1,
  masterOutage: 0.015,
  localStoreFails: 0.03,
  clientLosesWitnesses: 0.01,
  sourcesWithheld: 0.06,
  clientLies: 0.12,
  pipelineStall: 0.03,
  gap: 0.3,
  threadStall: 0.08,
}

const SCENARIO_FAULTS: Readonly<Record<Exclude<ScenarioName, 'mixed' | 'gateways'>, readonly FaultName[]>> = {
  calm: [],
  zones: [],
  hosts: ['reorg'],
  status: [],
  power: ['reorg'],
  crashes: ['kill', 'stop', 'killAtCommit', 'powerLoss', 'clientRestart', 'reorg'],
  network: ['breakConnection', 'partition', 'isolate', 'slowNetwork', 'pause', 'reorg'],
  disk: ['powerLoss', 'slowDisk', 'fullDisk', 'failingDisk', 'fullStore', 'kill'],
  reorgs: ['reorg', 'split', 'clientRestart', 'clientSlow', 'clientSilent'],
  lagging: ['gatewayRestart', 'replicaLags', 'threadStall', 'reorg'],
  clocks: ['clockRate', 'clockJump', 'pause', 'reorg'],
  'interrupted-reorgs': ['reorg', 'split', 'killInSwitch', 'replicaLags'],
  tries: ['reorg', 'split', 'killInSwitch', 'killAtCommit', 'kill', 'replicaLags', 'clientSlow'],
  maintenance: ['kill', 'pause', 'breakConnection', 'partition', 'slowNetwork', 'clientRestart'],
  'faulty-replicas': ['wrongReplica', 'stall', 'reorg'],
  'dishonest-master': [
    'kill',
    'killAtCommit',
    'killInSwitch',
    'breakConnection',
    'replicaLags',
    'clientSlow',
    'reorg',
    'split',
  ],
  'paused-masters': ['sleep', 'clientSlow', 'slowNetwork', 'reorg'],
  attached: [
    ...(['kill', 'stop', 'killAtCommit', 'powerLoss', 'pause', 'breakConnection', 'partition'] as const),
    ...(['replicaLags', 'clientRestart', 'clientSlow', 'clientSilent', 'reorg', 'split'] as const),
  ],
  'dropped-blocks': ['reorg'],
  'replica-outage': ['replicaOutage'],
  stalls: ['pipelineStall', 'reorg'],
  throttled: ['throttle'],
  'local-proving': [
    ...(['masterOutage', 'localStoreFails', 'clientLosesWitnesses', 'reorg', 'split'] as const),
    ...(['killAtCommit', 'breakConnection', 'clientRestart'] as const),
  ],
  'unknown-forks': [
    ...(['sourcesWithheld', 'clientLies', 'reorg', 'split'] as const),
    ...(['kill', 'stop', 'killAtCommit', 'killInSwitch', 'clientRestart', 'masterOutage'] as const),
  ],
  gaps: ['gap', 'reorg', 'split', 'kill', 'killAtCommit', 'pause', 'breakConnection', 'clientSlow'],
  'deep-reorgs': ['reorg', 'killInSwitch', 'kill', 'killAtCommit', 'replicaLags', 'clientRestart'],
}

const MIXED_CHANCE = 0.45
/** These faults outlast a `mixed` run, or need two correct replicas that stay up. */
const NEVER_MIXED: readonly FaultName[] = [
  'sleep',
  'wrongReplica',
  'stall',
  'replicaOutage',
  'throttle',
  'masterOutage',
  'pipelineStall',
  'gap',
]

export function probabilitiesOf(name: ScenarioName, random: Prng): Probabilities {
  const of = (fault: FaultName): number => {
    // Always draw both values, so that adding a scenario does not shift the random sequence.
    const isOn = random.chance(MIXED_CHANCE)
    const intensity = random.unit()
    if (name === 'mixed' || name === 'gateways')
      return isOn && !NEVER_MIXED.includes(fault) ? MAX_PROBABILITIES[fault] * intensity : 0
    if (!SCENARIO_FAULTS[name].includes(fault)) return 0
    if ((name === 'stalls' || name === 'power') && fault === 'reorg')
      return (MAX_PROBABILITIES.reorg * intensity) / 2
    if (name === 'gaps' && fault !== 'gap') return isOn ? MAX_PROBABILITIES[fault] * intensity : 0
    if (name !== 'unknown-forks') return MAX_PROBABILITIES[fault]

    // A deadline for the head applies only while the processes stay up, so some seeds must have few faults.
    const isLeftOut = !isOn && fault !== 'reorg'
    return isLeftOut ? 0 : MAX_PROBABILITIES[fault] * intensity
  }
  return Object.fromEntries(FAULTS.map((fault) => [fault, of(fault)])) as Record<FaultName, number>
}
