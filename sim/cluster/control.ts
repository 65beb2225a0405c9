/** Runs the production control store as simulated processes, with its default settings. */
import { openControlClient } from '#cluster/control/client/client.ts'
import type { Control } from '#cluster/control/control.ts'
import { startControlMember } from '#cluster/control/server/control.ts'
import { defaultSettings } from '#cluster/control/server/settings.ts'
import { aborted } from '#base/lib/abort.ts'
import type { Network } from '#sim/net/network.ts'
import { createTransport } from '#sim/net/transport.ts'
import { checksum } from '#base/lib/crc32c.ts'
import { createSimDisk } from '#sim/storage/disk.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { SimProcess } from '#sim/world/process.ts'
import type { World } from '#sim/world/world.ts'
import { controlAddress, SECRET } from './addresses.ts'

export interface ControlStore {
  readonly members: readonly SimProcess[]
  /** Returns the member that believes itself the leader. */
  leader(): SimProcess | undefined
  /** Starts an operator who makes the member at this index the leader. */
  transferLeadership(index: number): void
  client(incarnation: Incarnation): Control
}

const TIMEOUTS = { timeoutMs: 5_000, attemptMs: 500 }

export function createControlStore(count: number, world: World, network: Network): ControlStore {
  const initialMembers = Array.from({ length: count }, (_, i) => ({
    id: i + 1,
    address: controlAddress(`control-${i}`),
  }))
  const isLeader: (() => boolean)[] = []
  const members = initialMembers.map(({ id, address }, i) => {
    const disk = createSimDisk(world.random.child(`control disk ${i}`))
    return new SimProcess(`control-${i}`, world, async (incarnation) => {
      const running = await startControlMember(
        { ...defaultSettings, id, listen: address, initialMembers, secret: SECRET },
        {
          ...incarnation,
          checksum,
          disk: disk.open(incarnation),
          transport: createTransport(incarnation, network),
          isShortOfMemory: () => false,
          afterPoll: (work) => void Promise.resolve().then(work),
        },
      )
      isLeader[i] = () => incarnation.isAlive() && running.driver.member.raft.role.kind === 'leader'
      await Promise.race([running.failed, aborted(incarnation.signal)])
      await running.close()
    })
  })
  const client = (incarnation: Incarnation) =>
    openControlClient(
      {
        ...TIMEOUTS,
        addresses: initialMembers.map(({ address }) => address),
        call: { role: 'operator', name: incarnation.name, secret: SECRET },
      },
      { ...incarnation, transport: createTransport(incarnation, network) },
    )
  return {
    members,
    leader: () => members.find((_, i) => isLeader[i]?.()),
    client,
    transferLeadership: (index) =>
      new SimProcess('operator', world, async (incarnation) => {
        const control = client(incarnation)
        await control.admin({ kind: 'transfer', to: index + 1 })
        control.close()
        await aborted(incarnation.signal)
      }).start(),
  }
}
