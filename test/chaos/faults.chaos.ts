/** Chaos scenario: processes, networks, disks, clocks and machines fail, and an operator works on the cluster. */
import { needs } from '#test/support/prerequisites.ts'
import { smallDisksMissing } from '#test/support/small-disk.ts'
import { age } from './age/age.ts'
import { availabilityTable } from './availability/table.ts'
import { type FaultTable, onEachStack, procedures, STACKS } from './chaos.ts'
import { killAndPauseMembers } from './control/kills.ts'
import { disturbMembers } from './gossip/members.ts'
import { missingForNetwork } from './hosts/network.ts'
import { hostsTable } from './hosts/table.ts'
import { DISK_FAULTS } from './loopback/disk.ts'
import { onLoopback } from './loopback/rig.ts'
import { powerTable, stopForLong } from './power/table.ts'
import { recover } from './recovery.ts'
import { soak } from './soak/soak.ts'

export const faults: readonly FaultTable[] = [
  ...STACKS.map(availabilityTable),
  ...STACKS.map(hostsTable),
  ...STACKS.map(powerTable),
  {
    name: 'disk',
    minutes: 2,
    missing: () => smallDisksMissing() ?? needs('geth').skip,
    ...onLoopback(DISK_FAULTS),
  },
  {
    name: 'recovery',
    minutes: 6,
    missing: () => needs('geth', 'kafka', 's3').skip,
    ...procedures({
      'lost-machine-built-in': (context) => recover('built-in', context),
      'lost-machine-kafka': (context) => recover('kafka', context),
      gap: stopForLong,
    }),
  },
  {
    name: 'control',
    minutes: 2,
    missing: () => needs('etcd').skip,
    ...procedures({
      raft: (context) => killAndPauseMembers('drover', context),
      etcd: (context) => killAndPauseMembers('etcd', context),
    }),
  },
  { name: 'gossip', minutes: 1, ...procedures({ members: disturbMembers }) },
  {
    name: 'soak',
    minutes: 24,
    missing: () => missingForNetwork() ?? needs('geth', 'old-geth', 'haproxy', 'kafka', 'etcd').skip,
    ...onEachStack(soak),
  },
  { name: 'age', minutes: 2, missing: () => needs('geth').skip, ...procedures({ blocks: age }) },
]
