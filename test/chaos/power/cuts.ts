/** The ten power cuts. The table says what loses power and when, and a seed decides the details. */
import { createPrng } from '#base/lib/prng.ts'
import type { WriteBack } from './disk.ts'

/** `broker` runs the feed, and `storage` holds the snapshots. */
export const MACHINES = ['node1', 'node2', 'broker', 'storage'] as const
export type Machine = (typeof MACHINES)[number]
/** The machines with a node, a master and a replica. */
export const NODE_MACHINES = ['node1', 'node2'] as const
/** Only here do the replica and the master keep a trie. The other master proves blocks with witnesses. */
export const TRIE_MACHINE = 'node1'

/** The moments that occur only once in a cluster's life. `synced` is just after the first state sync has completed. */
const EARLY_MOMENTS = ['first-start', 'sync', 'synced'] as const
export type Moment = (typeof EARLY_MOMENTS)[number] | 'serving' | 'snapshot' | 'restore'

interface CutSpec {
  readonly machines: readonly Machine[]
  readonly moment: Moment
  /** Some dirty pages reach the disks. */
  readonly isPartial?: true
  /** The nodes get their blocks only after Drover has run for a while, so no master can hide a step back. */
  readonly isReplayLate?: true
  /** Kafka acknowledges records without syncing them. The embedded feed always syncs. */
  readonly isKafkaUnsynced?: true
}

export interface Cut extends CutSpec {
  readonly name: string
  /** From the moment to the cut. */
  readonly delayMs: number
  readonly writeBack: WriteBack | undefined
  /** How long each of `machines` stays down. */
  readonly downMs: readonly number[]
}

const CUTS: Readonly<Record<string, CutSpec>> = {
  'first-start': { machines: MACHINES, moment: 'first-start' },
  sync: { machines: MACHINES, moment: 'sync', isPartial: true },
  synced: { machines: MACHINES, moment: 'synced' },
  machine: { machines: ['node1'], moment: 'serving', isPartial: true },
  broker: { machines: ['broker'], moment: 'serving', isPartial: true },
  'all-machines': { machines: MACHINES, moment: 'serving', isPartial: true, isReplayLate: true },
  'broker-tail': { machines: ['broker'], moment: 'serving', isKafkaUnsynced: true },
  'all-tail': { machines: MACHINES, moment: 'serving', isKafkaUnsynced: true, isReplayLate: true },
  snapshot: { machines: MACHINES, moment: 'snapshot', isPartial: true },
  restore: { machines: ['node1'], moment: 'restore', isPartial: true, isReplayLate: true },
}

const DELAY_MAX_MS: Readonly<Record<Moment, number>> = {
  'first-start': 500,
  sync: 0,
  synced: 0,
  serving: 3_000,
  snapshot: 50,
  restore: 500,
}

export function drawCuts(seed: string): Cut[] {
  return Object.entries(CUTS).map(([name, spec]) => {
    const random = createPrng(`power ${seed} ${name}`)
    return {
      ...spec,
      name,
      delayMs: random.between(0, DELAY_MAX_MS[spec.moment]),
      writeBack: spec.isPartial && { seed: random.between(1, 1e6), share: random.pick([0.1, 0.5, 0.9]) },
      downMs: spec.machines.map(() => random.between(500, 4_000)),
    }
  })
}

export function needsNewCluster({ moment }: Cut): boolean {
  return EARLY_MOMENTS.some((early) => early === moment)
}
