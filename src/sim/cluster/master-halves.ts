/** A production master with both halves on one queue. The simulation may stand between the follower and its source. */
import { createFollower, type Follower } from '#master/follower.ts'
import type { BriefCalls } from '#master/client/brief-calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { createExecutor, type ExecutorCollaborators } from '#master/execute/executor.ts'
import { type ExecutorReply, type ExecutorRequest, openExecutorDoor } from '#master/execute/messages.ts'
import {
  createStatelessExecutor,
  type StatelessExecutorCollaborators,
} from '#master/execute/stateless-executor.ts'
import { mailboxPair } from '#io/mailbox.ts'
import type { FollowerCollaborators, FollowerOptions } from '#master/session/session.ts'
import { executeSource } from '#master/source/execute.ts'
import { livingSource } from '#master/source/living.ts'
import { lyingSource } from '#sim/fault/liar.ts'

/** The simulated client has witnesses, so no master asks for access lists. */
const NO_LISTS: BriefCalls = { ask: async () => [] }

/** `heavy` is the second connection to the client, for witnesses. */
type WithoutStore = StatelessExecutorCollaborators & { readonly heavy: ExecutionClient }

export function joinHalves(
  { liesFrom, ...options }: FollowerOptions & { readonly liesFrom: number | undefined },
  parts: Omit<FollowerCollaborators, 'executor' | 'source'> & (ExecutorCollaborators | WithoutStore),
): Follower {
  const [followerEnd, executorEnd] = mailboxPair<ExecutorRequest, ExecutorReply>()
  if ('store' in parts) createExecutor(executorEnd, parts)
  else createStatelessExecutor(executorEnd, parts)
  const honest =
    'store' in parts ? executeSource(parts.genesis, parts) : livingSource({ ...parts, brief: NO_LISTS })
  const source = liesFrom === undefined ? honest : lyingSource(honest, liesFrom)
  return createFollower(options, { ...parts, executor: openExecutorDoor(followerEnd), source })
}
