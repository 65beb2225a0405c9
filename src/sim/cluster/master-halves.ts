/**
 * Wires a production master's follower and executor together on a single event loop. For a dishonest master
 * it wraps the follower's frame source, so that it publishes forged frames.
 */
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

/** The simulated client serves witnesses, so masters never request access lists. */
const NO_LISTS: BriefCalls = { ask: async () => [] }

/**
 * Dependencies of a stateless master. `heavy` is the second connection to the execution client, used for
 * witnesses.
 */
type WithoutStore = StatelessExecutorCollaborators & { readonly heavy: ExecutionClient }

/**
 * Creates a follower whose executor runs on the same thread. The executor is stateful if a store is passed,
 * and stateless otherwise. If `forgeFrom` is set, frames are forged from that block number on.
 */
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
