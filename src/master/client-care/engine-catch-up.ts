/**
 * Engine API catch-up: brings a node whose consensus client is down to the feed's head, if the operator
 * allows it (`--engine`). The *policy* (`catch-up-policy.ts`) allows this only while the node lags and no
 * other program moves its head.
 *
 * The master sends the feed's next block with `engine_newPayload`, checks the policy again, and makes the
 * block the head with `engine_forkchoiceUpdated`. The Engine API has no compare-and-swap, so if a consensus
 * client moves the head between the last two steps, its update is overwritten until it sends the next one.
 *
 * Invariant: the master never sets the node's safe or finalized block. geth ignores a head below its
 * finalized block, so a consensus client that returns could not move the head back.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { BlockTime } from '#master/block-time.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { EngineClient } from '#master/client/engine-client.ts'
import { fetchRef } from '#master/client/fetch.ts'
import type { FeedFrame } from '#master/execute/messages.ts'
import type { FrameReader } from '#master/feed/feed-frames.ts'
import { isTransient } from '#master/feed/feed-link.ts'
import type { OlderFrames } from '#master/feed/older-frames.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import { isTransientClientError } from '#master/client/transient-errors.ts'
import type { FollowerDeps, FollowerOptions } from '#master/deps.ts'
import type { MasterConditions } from '#master/metrics.ts'
import type { ClientCareTracker } from '#master/status/client-care-status.ts'
import type { NodeHead } from '#master/status/node-head.ts'
import type { ReportedState } from '#master/status/reported-state.ts'
import { TOLERATED_LAG, windowBlocks } from '#ethereum/chain/block/window.ts'
import { CatchUpPolicy, type CatchUpStep } from './catch-up-policy.ts'

/** The longest backoff between attempts that fail to move the head. */
const BACKOFF_MAX_MS = 30_000
/** The deepest reorg that the master follows among the blocks that it has sent. geth has the same limit. */
const REORG_BLOCKS_MAX = 32
/** The zero hash. Passed as the safe or finalized block, it leaves the node's value unchanged. */
const NO_BLOCK = `0x${'00'.repeat(32)}`

/**
 * The status texts for the log and `drover maintain --status`, for each step in which the master sends
 * nothing.
 */
const STATES = {
  level: () => 'on: the node is at the head',
  busy: () => 'waiting: the node is syncing or under maintenance',
  watching: () => 'waiting: the node is behind, but its consensus client may be running',
  probing: () => 'waiting: sent the first blocks, to see whether a consensus client moves the head back',
  yielding: (idleMs) =>
    `waiting: another program has moved the node's head back; no block is sent until the node has been idle for ${idleMs / 60_000} minutes, or this master restarts`,
} satisfies Record<Exclude<CatchUpStep, 'send'>, (idleMs: number) => string>

/** The status text for a node whose next block the feed no longer has. */
const TOO_OLD =
  "stopped: the node is too far behind to catch up from the feed: let its consensus client sync it, or restore a backup that the feed's retention covers (docs/operations/upgrade.md#back-up-a-node)"

export interface EngineCatchUpParts {
  readonly options: Pick<FollowerOptions, 'heartbeatMs' | 'clientId'>
  readonly deps: Pick<FollowerDeps, 'engine' | 'client' | 'executor' | 'clock' | 'log' | 'metrics'>
  readonly readBack: ReadBack
  readonly frames: FrameReader
  readonly older: OlderFrames
  readonly blockTime: BlockTime
  readonly nodeHead: Pick<NodeHead, 'polledChain'>
  readonly reported: Pick<ReportedState, 'maintaining'>
  readonly conditions: MasterConditions
  readonly clientCare: ClientCareTracker
}

/** Catches the node up whenever the policy allows, until the signal is aborted. Returns at once without `--engine`. */
export async function runEngineCatchUp(parts: EngineCatchUpParts, signal: AbortSignal): Promise<void> {
  const { engine } = parts.deps
  if (engine !== undefined) await new EngineCatchUp(parts, engine).run(signal)
}

class EngineCatchUp {
  readonly #parts: EngineCatchUpParts
  readonly #engine: EngineClient
  readonly #policy = new CatchUpPolicy()

  /** The hash of the block that `debug_setHead` should have deleted. It is cleared when the head moves. */
  #deleted: string | undefined

  constructor(parts: EngineCatchUpParts, engine: EngineClient) {
    this.#parts = parts
    this.#engine = engine
  }

  async run(signal: AbortSignal): Promise<void> {
    const { client, clock } = this.#parts.deps
    const backoff = new Backoff({ minMs: this.#parts.options.heartbeatMs, maxMs: BACKOFF_MAX_MS })

    while (!signal.aborted) {
      let problem: string | undefined
      try {
        const head = await this.#movableHead()

        // Keep the blocks that this master sends out of its estimate of the chain's block time.
        problem = head && (await this.#parts.blockTime.pauseDuring(() => this.#sendBlocks(head, signal)))
      } catch (error) {
        const isTrimmed = faultCode(error) === 'feed/too-old'
        const isRecoverable = isTrimmed || isTransientClientError(error) || isTransient(error)
        if (signal.aborted || !isRecoverable) throw error

        // Report the problem only while the node is connected, because an unreachable node has its own condition.
        if (client.connected()) problem = isTrimmed ? TOO_OLD : `failing: ${messageOf(error)}`
      }

      if (problem === undefined) backoff.reset()
      else this.#parts.clientCare.report('engine catch-up', problem, 'warn')
      await clock.sleep(backoff.nextMs(), signal)
    }
  }

  /** Reads the node's head, and returns it if the policy allows moving it. */
  async #movableHead(): Promise<BlockRef | undefined> {
    const { client, clock } = this.#parts.deps

    let head: BlockRef | undefined
    try {
      head = await fetchRef(client, 'latest')
    } finally {
      if (head === undefined) this.#policy.interrupt(clock.nowMs())
    }
    if (head === undefined) return undefined

    const { options, readBack, nodeHead, reported, conditions, clientCare } = this.#parts
    const { polledChain } = nodeHead
    // Leave a node alone that is out of service for maintenance, which its master announces with a *lease* on
    // the feed. Check all open leases too, because another master of the same node may hold one.
    const isLeased =
      reported.maintaining || readBack.leases.open().some((lease) => lease.client === options.clientId)
    const reading = {
      head,
      finality: `${polledChain?.safe?.hash} ${polledChain?.finalized?.hash}`,
      connection: client.connection?.().id,
      lag: (readBack.heads()?.head.number ?? 0) - head.number,
      toleratedLag: windowBlocks(TOLERATED_LAG, this.#parts.blockTime.ms()),
      isBusy: isLeased || conditions.has('master/client-syncing'),
    }

    const step = this.#policy.decide(reading, clock.nowMs())
    if (step === 'send') return head

    clientCare.report('engine catch-up', STATES[step](this.#policy.idleMs()), 'info')
    return undefined
  }

  /**
   * Sends blocks for as long as the policy allows. Returns a description of the problem if not even the first
   * block could be sent.
   */
  async #sendBlocks(start: BlockRef, signal: AbortSignal): Promise<string | undefined> {
    const { log, metrics, clock } = this.#parts.deps
    let to = start

    do {
      signal.throwIfAborted()
      const next = await this.#sendNext(to, signal)
      if (typeof next !== 'object') {
        if (to === start) return next
        break
      }

      to = next
      this.#deleted = undefined
      this.#policy.moved(to, clock.nowMs())
      metrics.engineBlocks.add(1)
      this.#parts.clientCare.report('engine catch-up', 'on: the node is behind, sending blocks', 'info')
    } while (await this.#movableHead())

    log.info('sent blocks from the feed to the node', { from: describeBlock(start), to: describeBlock(to) })
    return undefined
  }

  /**
   * Moves the head to the feed's next block. Returns that block, a description of the problem, or undefined
   * if the caller should consult the policy again first.
   */
  async #sendNext(head: BlockRef, signal: AbortSignal): Promise<BlockRef | string | undefined> {
    const { client, executor } = this.#parts.deps
    const engine = this.#engine

    // Send the next block to the node.
    const frame = await this.#nextFrame(head, signal)
    if (typeof frame === 'string') return frame
    const { block } = frame

    const call = await executor.request('payload', frame)
    if ('reason' in call) return `stopped below block ${block.number}: ${call.reason}`

    const invalid = rejectionReason(await engine.request(call.method, call.params))
    if (invalid !== undefined) return `the node rejected block ${block.number}: ${invalid}`

    // Make the block the head, unless the node has changed in the meantime.
    if (!(await this.#movableHead())) return undefined
    const state = { headBlockHash: block.hash, safeBlockHash: NO_BLOCK, finalizedBlockHash: NO_BLOCK }
    const refused = rejectionReason(await engine.request('engine_forkchoiceUpdatedV3', [state, null]))
    if (refused !== undefined) return `the node rejected block ${block.number} as its head: ${refused}`

    // Detect a node that has accepted the update without moving its head, and still has the block as
    // canonical. If instead a consensus client has moved the head straight back, the block is no longer
    // canonical.
    const isAt = async (tag: string | number, { hash }: BlockRef) =>
      (await fetchRef(client, tag))?.hash === hash
    const isIgnored = (await isAt('latest', head)) && (await isAt(block.number, block))
    return isIgnored ? this.#deleteFrom(block) : block
  }

  /**
   * Returns the frame of the feed's block that follows `head`. If this master has set `head` and the feed has
   * since left that branch, returns the frame that follows the newest common ancestor. Returns a description
   * of the problem if there is no such frame.
   */
  async #nextFrame(head: BlockRef, signal: AbortSignal): Promise<FeedFrame | string> {
    const { readBack, frames, older } = this.#parts
    const lowest = this.#policy.ownsHead() ? Math.max(0, head.number - REORG_BLOCKS_MAX) : head.number

    for (let parent: BlockRef | undefined = head; parent !== undefined;) {
      // Find the next frame's position on the feed. `readBack`, the master's view of the feed, indexes only
      // recent blocks, so an older one must be searched for.
      const isIndexed: boolean = parent.number + 1 >= readBack.index.oldest()
      const position: number | undefined = isIndexed
        ? readBack.index.above(parent, 1)[0]
        : await older.positionOf(parent.number + 1, signal)
      if (position === undefined && !isIndexed) return TOO_OLD

      const frame = position === undefined ? undefined : await frames.at(position)
      if (frame?.parent === parent.hash) return frame

      parent = parent.number > lowest ? await fetchRef(this.#parts.deps.client, parent.number - 1) : undefined
    }
    return 'waiting: the node is on a branch that is not on the feed'
  }

  /**
   * Deletes the node's blocks above its head with `debug_setHead`, so that they can be sent again. Returns a
   * description of the problem if that fails.
   *
   * After a crash, a path-scheme geth may keep blocks above its head without their state. It responds VALID
   * to these blocks and to a fork choice update that names them, but its head does not move.
   */
  async #deleteFrom(block: BlockRef): Promise<string | undefined> {
    const { client, log } = this.#parts.deps
    const head = await this.#movableHead()
    if (head === undefined) return undefined

    const stuck = `stuck: the node has blocks without state above its head ${head.number}`
    if (this.#deleted === block.hash) return `${stuck}, and debug_setHead had no effect: restart the node`

    const number = `0x${head.number.toString(16)}`
    const outcome = await client.request('debug_setHead', [number])
    if ('error' in outcome)
      return `${stuck}, and debug_setHead failed (${outcome.error.message}): enable the debug namespace on the --client endpoint, or run debug.setHead("${number}") in the node's console`

    log.info("deleted the node's blocks without state, to send them again", { above: head.number })
    this.#deleted = block.hash
    return undefined
  }
}

interface PayloadStatus {
  readonly status?: string
  readonly validationError?: string | null
}

/**
 * Returns why an Engine API call failed, or undefined if its status is VALID. SYNCING and ACCEPTED mean that the node
 * lacks the ancestors or their state.
 */
function rejectionReason(outcome: RpcOutcome): string | undefined {
  if ('error' in outcome) return outcome.error.message

  const result = outcome.result as (PayloadStatus & { readonly payloadStatus?: PayloadStatus }) | null
  const { status = 'no status', validationError } = result?.payloadStatus ?? result ?? {}
  if (status === 'VALID') return undefined
  return validationError ? `${status} (${validationError})` : `${status}`
}
