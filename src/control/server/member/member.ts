/** What the parts of a running member share. `driver.ts` owns it. */
import { type Refusal, refusal, type Reply } from '#control/client/requests.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Random } from '#io/random.ts'
import type { Scope } from '#lib/scope.ts'
import type { RaftEvent } from '#control/raft/raft.ts'
import type { Raft } from '#control/raft/state.ts'
import type { Folder } from '#control/server/disk/folder.ts'
import type { MemberSettings } from '#control/server/settings.ts'
import type { Store } from '#control/server/store/store.ts'

/** Share of a queue's byte limit that remains available under memory pressure. */
const LOW_MEMORY_PERCENT = 5

export interface Member {
  readonly settings: MemberSettings
  readonly raft: Raft
  /** At `raft.log.applied`, unless `raft.isInstalling`. */
  store: Store
  readonly folder: Folder
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly scope: Scope
  /** Runs `work` when the event loop has read all its sockets, so that their requests share messages and syncs. */
  afterTurn(work: () => void): void
  isShortOfMemory(): boolean
  /** Steps the machine and wakes the driver. */
  step(event: RaftEvent): void
  /** The driver runs once after the current turn, however often it is woken. */
  wake(): void
}

/** Called once for each request, at once or later. */
export type Answer = (reply: Reply) => void

export const BUSY = refusal('control/busy', 'the control store is overloaded: try again')

export function redirect({ raft, store }: Member): Refusal {
  const leader = raft.role.kind === 'leader' ? undefined : store.addresses.get(raft.leader)
  const why =
    leader === undefined ? 'knows no leader: more than half of the voters must run' : `follows ${leader}`
  return refusal('control/no-leader', `the member ${raft.options.id} ${why}`, leader)
}

/**
 * The current value of a limit. Low memory reduces it, but not to 0. The allocator keeps freed memory, so a
 * member that refused everything might never look healthy again.
 */
export function allowed(member: Member, limit: number): number {
  const percent = member.isShortOfMemory() ? LOW_MEMORY_PERCENT : 100
  return (limit * percent) / 100
}
