/**
 * Lets a master that starts while the feed is unreachable serve gateways nevertheless. It takes the cluster's
 * identity and heads from its *checkpoint*, the view of the feed that its last run has saved on disk. The
 * master publishes nothing until it has joined the feed, which takes reading it to its end.
 *
 * A feed with another identity than the checkpoint's counts as unreachable. A feed host whose mount is absent creates
 * such a feed, and so does a master on brokers that have lost their topic. The old one may return, and a master that
 * had joined the new one would have replaced its checkpoint and its local store.
 */
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import { ReadBack } from '#master/feed/read-back.ts'
import type { StatusTracker } from '#master/forwarding/status-tracker.ts'
import type { FollowerDeps, FollowerOptions } from '#master/deps.ts'
import type { WatchedNode } from '#master/watch-node.ts'
import { readCheckpoint } from './checkpoint.ts'
import { SharedFinality } from '#master/status/shared-finality.ts'

/**
 * How long the feed may take to respond before the checkpoint is used. The processes of a cluster start in
 * any order.
 */
const FEED_WAIT_MS = 2_000
/**
 * How much longer the master waits if the feed has responded by then, so that it can join the feed itself.
 */
const JOIN_WAIT_MS = 10_000

const OTHER_FEED =
  "the feed at this address is not the one that this master has written: check --feed, and the mounts of the feed's host. If that feed is gone, start a new generation, or empty this master's data directory"

interface CheckpointParts {
  readonly options: FollowerOptions
  readonly deps: FollowerDeps
  readonly node: WatchedNode
  readonly statusSource: StatusTracker
}

/** Controls the fallback to the checkpoint. */
export interface CheckpointJoin {
  /** Starts to serve gateways from the checkpoint without waiting any longer, if there is a usable one. */
  readonly join: () => Promise<void>
  /**
   * Records the identity of the feed, once that has been opened.
   *
   * @throws Fault feed/lost if the checkpoint is of another feed; feed/replaced if such a checkpoint has been reported
   *   to gateways, and deleted since
   */
  readonly onFeedOpen: (identity: string) => Promise<void>
}

/** Starts to report the master's status from its checkpoint, unless it joins the feed in time. */
export function joinFromCheckpoint(
  { options, deps, node, statusSource }: CheckpointParts,
  scope: Scope,
): CheckpointJoin {
  const { folder, clock, random, log } = deps
  /** The unique ID of the feed: that of the opened feed or of the checkpoint, whichever is known first. */
  let feed: string | undefined

  /** Reads the checkpoint, unless it is of another cluster or of an earlier generation than the options name. */
  const readSaved = async () => {
    const checkpoint = folder && (await readCheckpoint(folder))
    if (checkpoint === undefined) return

    // Build a view of the feed as the checkpoint saved it. Unlike the reader's, it receives no further records.
    const readBack = new ReadBack(options.id, random, { onAlarm() {}, onLease() {} })
    readBack.restore(checkpoint.state)

    // Read the feed's founding record, which names the cluster, the chain and the generation.
    const founded = readBack.generation()
    if (founded === undefined) return

    const { cluster, body } = founded
    if (cluster !== (options.cluster ?? cluster) || body.generation < (options.generation ?? 1)) return
    return { checkpoint, readBack, cluster, body }
  }

  const tryJoin = async (): Promise<void> => {
    if (statusSource.now() !== undefined) return
    const saved = await readSaved()
    if (saved === undefined) return

    // Check the checkpoint against the node's chain.
    const { checkpoint, readBack, cluster, body } = saved
    const { chainId, genesisHash, generation } = body
    await node.accept(body)

    // Give up if the master has joined in the meantime, and so has a status, or has opened another feed than
    // the checkpoint's.
    if (statusSource.now() !== undefined) return
    feed ??= checkpoint.identity
    if (feed !== checkpoint.identity) return

    const finalized = () => readBack.heads()?.finalized
    const finality = node.isDevNode ? undefined : new SharedFinality(deps.client, finalized)
    log.info('serving gateways from the feed checkpoint until the feed is joined')
    statusSource.join(
      { cluster, chainId, genesisHash, generation, feed },
      { readBack, finality },
      checkpoint.position,
    )
  }

  const join = (): Promise<void> =>
    tryJoin().catch((error: unknown) => {
      // Ignore a fault, because the checkpoint may be left over from another chain. Joining the feed will
      // show whether the node is really on the wrong one.
      if (faultCode(error) === undefined) throw error
    })

  scope.spawn('join from the checkpoint', async (signal) => {
    await clock.sleep(FEED_WAIT_MS, signal)
    if (feed !== undefined) await clock.sleep(JOIN_WAIT_MS, signal)
    await join()
  })

  return {
    join,
    async onFeedOpen(identity: string): Promise<void> {
      const expected = (await readSaved())?.checkpoint.identity ?? identity
      if (expected !== identity) throw new Fault('feed/lost', OTHER_FEED, { expected, found: identity })

      feed ??= identity
      if (feed === identity) return

      throw new Fault(
        'feed/replaced',
        'the feed was replaced while this master could not reach it: restart the master',
      )
    },
  }
}
