/**
 * Wires a production master's follower and executor together on a single event loop. For a dishonest master
 * it wraps the follower's frame source, so that it publishes forged frames.
 */
import { createMaster, type Master } from '#master/master.ts'
import type { BestEffortCalls } from '#master/client/cancellable-calls.ts'
import { createExecutor, type ExecutorDeps } from '#master/execute/executor.ts'
import { type BlockRejection, type EncodedFrame, createExecutorClient } from '#master/execute/messages.ts'
import { mailboxPair } from '#base/io/testing/mailbox-pair.ts'
import type { FollowerDeps, FollowerOptions } from '#master/deps.ts'
import { type ChainDeps, identifyChain } from '#master/chain/chain-source.ts'
import { forgingSource } from '#sim/fault/dishonest-master.ts'
import type { ChannelMessage } from '#base/io/channel.ts'

/** The simulated node serves witnesses, so masters never request access lists. */
const NO_ACCESS_LISTS: BestEffortCalls = { request: async () => [] }

/**
 * Creates a follower whose executor runs on the same thread. If `forgeFrom` is set,
 * frames are forged from that block number on.
 */
export function createInlineFollower(
  { forgeFrom, ...options }: FollowerOptions & { readonly forgeFrom: number | undefined },
  deps: Omit<FollowerDeps, 'executor' | 'identifyChain'> &
    Omit<ChainDeps, 'bestEffortCalls'> & {
      readonly onFrame?: ((frame: EncodedFrame) => void) | undefined
      /** Called for each frame. If it returns a number, the follower receives that frame so much later. */
      readonly frameDelayMs?: () => number | undefined
      readonly onStop?: ((rejection: BlockRejection) => void) | undefined
    } & ExecutorDeps,
): Master {
  const [followerEnd, executorEnd] = mailboxPair<ChannelMessage>()
  let lastRejection: BlockRejection | undefined
  const post = (reply: ChannelMessage): void => {
    const { frame, rejection } = (('result' in reply && reply.result) || {}) as {
      readonly frame?: EncodedFrame
      readonly rejection?: BlockRejection
    }
    if (frame !== undefined) deps.onFrame?.(frame)
    lastRejection = rejection ?? lastRejection
    const delayMs = frame && deps.frameDelayMs?.()
    if (delayMs !== undefined) deps.clock.after(delayMs, () => executorEnd.post(reply))
    else executorEnd.post(reply)
  }
  const { blocksRejected } = deps.metrics
  const add = (count: number): void => {
    if (lastRejection !== undefined) deps.onStop?.(lastRejection)
    blocksRejected.add(count)
  }
  const metrics = { ...deps.metrics, blocksRejected: { ...blocksRejected, add } }
  createExecutor({ ...executorEnd, post }, deps)
  return createMaster(options, {
    ...deps,
    metrics,
    executor: createExecutorClient(followerEnd),
    async identifyChain(signal) {
      const honest = await identifyChain(deps.client, { ...deps, bestEffortCalls: NO_ACCESS_LISTS }, signal)
      return forgeFrom === undefined ? honest : forgingSource(honest, forgeFrom)
    },
  })
}
