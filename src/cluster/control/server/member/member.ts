/**
 * State and helpers shared by the components of a running control store member. The state belongs to the
 * *driver* (`driver.ts`), the loop that does the I/O for the Raft state machine.
 */
import { type ErrorReply, errorReply, type Reply } from '#cluster/control/client/requests.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { RaftEvent } from '#cluster/control/raft/raft.ts'
import type { Raft } from '#cluster/control/raft/state.ts'
import type { DataDir } from '#cluster/control/server/disk/data-dir.ts'
import type { MemberSettings } from '#cluster/control/server/settings.ts'
import type { Store } from '#cluster/control/server/store/store.ts'

/** Share of a queue's byte limit that remains available under memory pressure. */
const LOW_MEMORY_PERCENT = 5

export interface Member {
  readonly settings: MemberSettings
  readonly raft: Raft
  /** The state machine. It reflects the log up to `raft.log.applied`, unless `raft.isInstalling`. */
  store: Store
  readonly dataDir: DataDir
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly scope: Scope

  /**
   * Runs `work` after the event loop has polled all sockets, so that the requests that arrived together share
   * Raft messages and disk syncs.
   */
  afterPoll(work: () => void): void
  isShortOfMemory(): boolean
  /** Passes an event to Raft and wakes the driver. */
  step(event: RaftEvent): void
  /**
   * Schedules the driver to run once after the current event loop iteration, however often this is called.
   */
  wake(): void
}

/** Callback that sends the reply to a request. It is called exactly once, synchronously or later. */
export type Responder = (reply: Reply) => void

export const BUSY = errorReply('control/busy', 'the control store is overloaded: try again')

/**
 * Returns the error for a request that needs the leader. It carries the leader's address, if that is known.
 */
export function redirect({ raft, store }: Member): ErrorReply {
  const leader = raft.role.kind === 'leader' ? undefined : store.addresses.get(raft.leader)
  const reason =
    leader === undefined
      ? 'has no leader: more than half of the voters must be running'
      : `is a follower: the leader is ${leader}`
  return errorReply('control/no-leader', `member ${raft.options.id} ${reason}`, leader)
}

/**
 * Returns the current value of a limit, which is reduced under memory pressure. It never drops to 0: the
 * allocator keeps freed memory, so a member that rejected everything might never look healthy again.
 */
export function effectiveLimit(member: Member, limit: number): number {
  const percent = member.isShortOfMemory() ? LOW_MEMORY_PERCENT : 100
  return (limit * percent) / 100
}
