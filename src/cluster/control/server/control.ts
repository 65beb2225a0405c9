/**
 * Starts a member of the control store, which connects the Raft state machine (`control/raft`) to a data
 * directory and the network. A write is acknowledged after a majority of the voters has synced it and this
 * member has applied it.
 *
 * - `api/`: requests from clients and operators
 * - `member/`: the Raft driver
 * - `store/`: keys, leases, and the client sessions by which a retried write is recognized
 * - `disk/`: Raft's write-ahead log (the journal) and its snapshots
 */
import type { DialDeps } from '#cluster/net/dial.ts'
import { openScope } from '#base/lib/scope.ts'
import { createRaft } from '#cluster/control/raft/state.ts'
import { openDataDir } from './disk/data-dir.ts'
import type { DiskDeps } from './disk/metadata-file.ts'
import { Driver } from './member/driver.ts'
import type { Member } from './member/member.ts'
import { startListener } from './api/listener.ts'
import { transferLeadership, successorOf } from './api/membership.ts'
import { type MemberSettings, raftOptionsOf } from './settings.ts'
import { Store } from './store/store.ts'

export interface RunningMember {
  readonly address: string
  readonly driver: Driver
  /** Rejects with the Fault that stopped the member: disk/*, control/damaged, control/data-lost. */
  readonly failed: Promise<void>
  /** Stops the member. A leader transfers leadership first. @throws the same Faults as `failed` */
  close(): Promise<void>
}

/**
 * Starts a member: opens its data directory, restores its snapshot, starts listening and joins the Raft
 * cluster.
 *
 * @throws Fault options/control, control/damaged, disk/*, handshake/secret-required, net/port-in-use
 */
export async function startControlMember(
  settings: MemberSettings,
  deps: DiskDeps & Pick<Member, 'afterPoll' | 'isShortOfMemory'> & Pick<DialDeps, 'transport' | 'peers'>,
): Promise<RunningMember> {
  const { clock, random, log, transport, afterPoll, isShortOfMemory } = deps
  const { dataDir, stored } = await openDataDir(settings, deps)
  const scope = openScope('control')
  const raft = createRaft(raftOptionsOf(settings), stored)
  const driver = new Driver(
    {
      settings,
      raft,
      store: new Store(dataDir.snapshots.manifest),
      dataDir,
      clock,
      random,
      log,
      scope,
      isShortOfMemory,
      afterPoll,
    },
    deps,
  )

  const close = async (): Promise<void> => {
    await resign(driver.member)
    try {
      await scope.close()
    } finally {
      await dataDir.journal.log.close()
    }
  }

  try {
    await dataDir.snapshots.restore(driver.member.store)
    const listener = await startListener(driver, transport)
    scope.defer(() => listener.close())
    scope.defer(() => driver.stop())
    driver.start()
    return { address: listener.address, driver, failed: scope.failed, close }
  } catch (error) {
    await close()
    throw error
  }
}

/**
 * Transfers leadership, if this member leads, to a voter that is responsive and has nearly caught up. Waits
 * up to one election timeout for that voter to take over.
 */
async function resign(member: Member): Promise<void> {
  const { raft, clock, settings, scope } = member
  const successor = successorOf(member)
  if (successor === undefined || scope.signal.aborted) return

  transferLeadership(member, successor)
  for (let tick = 0; tick < settings.electionTicks && raft.leader !== successor; tick++)
    await clock.sleep(settings.electionMs / settings.electionTicks)
}
