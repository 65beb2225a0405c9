/** A production master without a store, with both halves on one queue. Its feed begins at a block of its client. */
import { createFollower, type Follower } from '#roles/master/follower.ts'
import type { BriefCalls } from '#roles/master/client/brief-calls.ts'
import type { ExecutionClient } from '#roles/master/client/client.ts'
import { type ExecutorReply, type ExecutorRequest, openExecutorDoor } from '#roles/master/execute/messages.ts'
import {
  createStatelessExecutor,
  type StatelessExecutorCollaborators,
} from '#roles/master/execute/stateless-executor.ts'
import { mailboxPair } from '#roles/master/master.ts'
import type { FollowerCollaborators, FollowerOptions } from '#roles/master/session/session.ts'
import { livingSource } from '#roles/master/source/living.ts'

/** The simulated client has witnesses, so no master asks for access lists. */
const NO_LISTS: BriefCalls = { ask: async () => [] }

export function createLivingMaster(
  options: FollowerOptions,
  parts: Omit<FollowerCollaborators, 'executor' | 'source'> &
    StatelessExecutorCollaborators & {
      /** The second connection to the client, for witnesses. */
      readonly heavy: ExecutionClient
    },
): Follower {
  const [followerEnd, executorEnd] = mailboxPair<ExecutorRequest, ExecutorReply>()
  createStatelessExecutor(executorEnd, parts)
  const executor = openExecutorDoor(followerEnd)
  return createFollower(options, { ...parts, executor, source: livingSource({ ...parts, brief: NO_LISTS }) })
}
