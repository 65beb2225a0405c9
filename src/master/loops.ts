/**
 * The follower's loops:
 * - `followHeads` processes one head at a time, always the node's newest.
 * - `sendHeartbeats` publishes heartbeats periodically.
 * - `pollClient` reads the safe and finalized blocks, which have no subscription. It also reads the head,
 *   because nodes do not announce every one (anvil after a reorg, a broken subscription).
 */
import { type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import { Backoff } from '#base/lib/backoff.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { createProblemLog } from '#base/io/logger.ts'
import type { Heartbeat } from '#cluster/feed/records/records.ts'
import type { BlockTime } from './block-time.ts'
import { isTimeout } from './client/calls.ts'
import type { ExecutionClient } from './client/client.ts'
import { type ClientHead, fetchHead, fetchRef } from './client/fetch.ts'
import { recentBlocks } from './client/recent-blocks.ts'
import { retryingClient } from './client/retrying-client.ts'
import { FOLLOW_FAILURE_TIMEOUT_MS } from './limits.ts'
import type { SafeReports } from './session/safe-reports.ts'
import type { Publisher } from './publish/publisher.ts'
import { isTransientClientError } from './client/transient-errors.ts'
import { isRefusal, type Session, setPhase } from './session/session.ts'
import { isBeyondRevertDepth } from './chain/dev-node.ts'
import type { Walker } from './chain-walker.ts'
import { reportStopped } from './session/stopped.ts'
import { traceFormatField } from '#ethereum/chain/trace-format.ts'

/** Lower bound of the interval between heartbeats, however short the block time. */
const HEARTBEAT_INTERVAL_MIN_MS = 50
/** Lower bound of the interval for polling the node's latest, safe and finalized blocks. */
const POLL_INTERVAL_MIN_MS = 100
/** While the head stays the same, one poll in this many also reads the safe and finalized blocks. */
const FINALITY_POLLS = 4
/** Delays between attempts that make no progress. The first retry is not delayed, since a reorg causes most. */
const RETRY = { minMs: 100, maxMs: 5_000 }

/**
 * Advances the local chain to each new head of the node and updates the master's phase, until the signal is
 * aborted. Attempts that make no progress back off: for any head after a refusal, and for the same head otherwise.
 */
export async function followHeads(
  session: Session,
  walker: Pick<Walker, 'advance' | 'head'>,
  blockTime: BlockTime,
  signal: AbortSignal,
): Promise<void> {
  const { clock, log, metrics } = session.deps
  const client = retryingClient(session.deps.client, clock)
  const problem = createProblemLog(log, {
    message: 'cannot follow new head of node; retrying',
    resolved: 'following heads of node again',
  })
  let failing: { readonly sinceMs: number; readonly lastMs: number } | undefined
  const retries = createRetrySchedule(walker, clock)
  for (let target: BlockRef | undefined; ; ) {
    await session.headChanged.wait(signal)
    if (signal.aborted) return
    // On a quiet chain a failure may not be followed by another attempt, so a much later failure counts as a
    // new one.
    const sinceMs =
      failing && clock.nowMs() - failing.lastMs < FOLLOW_FAILURE_TIMEOUT_MS ? failing.sinceMs : undefined
    const before = failing
    failing = undefined
    const failed = (): void => {
      failing = { sinceMs: sinceMs ?? clock.nowMs(), lastMs: clock.nowMs() }
      if (failing.lastMs - failing.sinceMs < FOLLOW_FAILURE_TIMEOUT_MS) return
      session.processedHead = undefined // so that the same head makes it `serving` again
      setPhase(session, 'syncing')
    }
    try {
      const latest = await session.announced.observe(() => fetchHead(client))
      if (latest === undefined) throw new Fault('master/client-error', 'the node returned no latest block')
      target = latest
      const handled = session.processedHead
      if (handled !== undefined && sameBlock(latest, handled)) continue
      blockTime.recordHead(clock.nowMs(), latest)
      metrics.clientHead.set(latest.number)
      session.clientHead = session.unpolledHead = latest
      session.polledNumber = undefined
      session.settings?.onHead(latest)
      session.clientHeadAtMs = Math.floor(clock.wallMs())
      session.recentBlocks?.onHead(latest, clock.wallMs())
      session.statusChanged()
      // The attempt is still made, because a change source may prove the block.
      if (session.conditions.has('master/client-unsupported') && !session.profile?.isSufficient()) {
        session.processedHead = undefined
        setPhase(session, 'syncing')
      }
      if (!retries.isDue(latest)) {
        failing = before
        continue // the next poll tries again
      }
      const outcome = await walker
        .advance(latest, signal)
        .catch((error) => leftIfReorged(error, latest, client))
      session.conditions.set('master/reorg-too-deep', outcome === 'tooDeep')
      if (outcome === 'left' || outcome === 'gap' || outcome === 'rejected') retries.failed(latest)
      else retries.succeeded()
      if (outcome === 'left') {
        failed() // usually a reorg, but a node that resyncs from scratch stays in this state for hours
        continue
      }
      if (outcome === 'gap') {
        setPhase(session, 'syncing') // so that no peer waits for this master
        continue
      }
      // A rejected block is retried even if no head follows it.
      session.processedHead = outcome === 'rejected' ? undefined : latest
      problem.resolved()
      if (outcome === 'reached') reportStopped(session, undefined)
      session.conditions.set('master/block-rejected', outcome === 'rejected')
      setPhase(session, outcome === 'reached' ? 'serving' : 'syncing')
    } catch (error) {
      if (signal.aborted) return
      if (!isTransientClientError(error)) throw error
      if (faultCode(error) !== 'master/client-bad-response') {
        problem.report({ reason: messageOf(error) })
        if (isRefusal(error)) retries.failed('any head')
        failed()
        continue
      }
      // Retrying cannot fix an undecodable block (anvil's impersonated transactions have no signature), so
      // wait for another head.
      log.error('cannot decode block from node', { reason: messageOf(error) })
      metrics.blocksRejected.add(1)
      session.conditions.set('master/block-rejected', true)
      if (target !== undefined) session.processedHead = target
      setPhase(session, 'syncing')
    }
  }
}

/** Creates the schedule of attempts to advance. It starts over whenever the local chain has grown. */
function createRetrySchedule(walker: Pick<Walker, 'head'>, clock: Clock) {
  const backoff = new Backoff(RETRY)
  let last:
    | { readonly own: number; readonly target: BlockRef | 'any head'; readonly dueMs: number }
    | undefined
  return {
    isDue: (head: BlockRef): boolean =>
      last === undefined ||
      clock.nowMs() >= last.dueMs ||
      (last.target !== 'any head' && !sameBlock(last.target, head)),
    failed(target: BlockRef | 'any head'): void {
      const own = walker.head().number
      const isFirst = last === undefined || own > last.own
      if (isFirst) backoff.reset()
      last = { own, target, dueMs: clock.nowMs() + (isFirst ? 0 : backoff.nextMs()) }
    },
    succeeded(): void {
      last = undefined
    },
  }
}

/**
 * reth drops a block as soon as a reorg removes it, so any of the calls for a block may fail halfway. That is
 * no fault of the node, and the next head follows at once.
 *
 * @throws `error` unless the node has replaced `target` with another block, or no longer reaches its number
 */
async function leftIfReorged(error: unknown, target: BlockRef, client: ExecutionClient): Promise<'left'> {
  const code = faultCode(error)
  if (code !== 'master/client-error' && code !== 'master/client-bad-response') throw error
  const outcome = await client.request('eth_getBlockByNumber', [`0x${target.number.toString(16)}`, false])
  if ('error' in outcome || (outcome.result as { readonly hash?: unknown } | null)?.hash === target.hash)
    throw error
  return 'left'
}

/** Sends heartbeats at the configured interval, or every half block time if that is shorter. */
export async function sendHeartbeats(
  session: Session,
  publisher: Publisher,
  blockTime: BlockTime,
  signal: AbortSignal,
): Promise<void> {
  while (!signal.aborted) {
    publisher.heartbeat(buildHeartbeat(session))
    await session.deps.clock.sleep(pauseMs(session, blockTime, HEARTBEAT_INTERVAL_MIN_MS), signal)
  }
}

/** Returns the heartbeat interval, or half the block time if that is shorter, with `minMs` as its floor. */
function pauseMs(session: Session, blockTime: BlockTime, minMs: number): number {
  const half = (blockTime.ms() ?? Number.POSITIVE_INFINITY) / 2
  return Math.min(session.options.heartbeatMs, Math.max(half, minMs))
}

/**
 * Builds this master's heartbeat. A master cannot lead without its node, so it reports `syncing` while
 * disconnected, or while its node is stuck far behind another.
 */
export function buildHeartbeat(session: Session): Heartbeat {
  const head = session.clientHead as BlockRef
  const cannotLead =
    session.phase === 'serving' && (!session.deps.client.connected() || session.isHoldingUp?.(head))
  const phase =
    session.maintaining && session.phase !== 'draining'
      ? 'maintaining'
      : cannotLead
        ? 'syncing'
        : session.phase
  const { enode } = session
  const version = session.profile?.now().version ?? 'unknown'
  const client = { id: session.options.clientId, version, ...(enode !== undefined && { enode }) }
  const forks = session.rules?.now().forks ?? []
  const rules = session.rules?.record()
  const settings = session.settings?.now() ?? {}
  const suggestedTip = session.settings?.suggestedTip(head)
  return {
    kind: 'heartbeat',
    phase,
    head,
    client,
    usesClaims: true,
    ...(session.isHealing?.() && { healing: true }),
    ...(forks.length > 0 && { forks }),
    ...(session.stopped && { stoppedAt: session.stopped.block }),
    ...(rules && { rules }),
    ...(Object.keys(settings).length > 0 && { settings }),
    ...traceFormatField(session.profile?.now().traceFormat),
    ...(suggestedTip !== undefined && { suggestedTip }),
  }
}

/**
 * Polls the node's latest, safe and finalized blocks until the signal is aborted. It waits for neither the feed nor
 * the executor, because gateways follow these polls while those are stalled.
 */
export async function pollClient(
  session: Session,
  safeReports: SafeReports,
  blockTime: BlockTime,
  signal: AbortSignal,
): Promise<void> {
  const { client, clock, log } = session.deps
  let last:
    | { readonly head: BlockRef | undefined; readonly poll: number; readonly reader: unknown }
    | undefined
  let finality: Finality = { safe: undefined, finalized: undefined }
  for (let poll = 0; !signal.aborted; poll++) {
    try {
      const known = session.clientHead
      const reader = session.onFinality
      // A consensus client moves finality together with the head. It rarely does so in a separate call.
      const isDue =
        last === undefined ||
        last.head !== known ||
        last.reader !== reader ||
        poll >= last.poll + FINALITY_POLLS
      const tags = isDue ? ['safe', 'finalized'] : []
      const connection = client.connection?.().id
      const [head, safe, finalized] = await Promise.all([
        fetchHead(client),
        ...tags.map((tag) => fetchRef(client, tag)),
      ])
      if (isDue) last = { head: known, poll, reader }
      if (known === session.clientHead) session.polledNumber = head?.number
      if (head === undefined || head.hash !== session.processedHead?.hash) session.headChanged.notify()
      if (isDue && (!session.isDevNode || isBeyondRevertDepth(finalized, head))) {
        finality = { safe, finalized }
        reader?.(safeReports.filter(safe, client.connection?.().id, head?.number), finalized)
        await session.finality?.observe({ head, finalized, connection })
      }
      await reportChain(session, { head, known }, { ...finality, blockTimeMs: blockTime.medianMs() ?? 0 })
    } catch (error) {
      if (signal.aborted || !isTransientClientError(error)) throw error
      log.debug('cannot poll node', { reason: messageOf(error) })
      if (isTimeout(error))
        session.headChanged.notify() // a hung node announces no heads
      else safeReports.interrupt()
    }
    // Only a call reveals a hung node. Two polls per heartbeat detect one within two seconds, even on a
    // slow chain.
    const halfHeartbeatMs = Math.max(POLL_INTERVAL_MIN_MS, session.options.heartbeatMs / 2)
    await clock.sleep(Math.min(halfHeartbeatMs, pauseMs(session, blockTime, POLL_INTERVAL_MIN_MS)), signal)
  }
}

type Finality = Record<'safe' | 'finalized', BlockRef | undefined>

/** @param known the node's last announced head when the poll began */
async function reportChain(
  session: Session,
  { head, known }: { readonly head: ClientHead | undefined; readonly known: BlockRef | undefined },
  rest: Finality & { readonly blockTimeMs: number },
): Promise<void> {
  if (head === undefined) return
  const before = session.polledChain?.blocks
  session.polledChain = { ...rest, blocks: await recentBlocks(session.deps.client, head, before) }
  if (session.unpolledHead === known) session.unpolledHead = undefined
  if (head.hash !== before?.[0].hash) session.statusChanged()
}
