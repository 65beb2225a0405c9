/**
 * The loops of the follower. `followHeads` handles one head at a time, always the client's newest. `beat` sends beats at a fixed pace. `poll`
 * reads safe and finalized, which have no subscription. It also reads the head, because clients do not announce every one (anvil after a
 * reorganisation, a broken subscription).
 */
import { type BlockRef, sameBlock } from '#chain/block/block-ref.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import { logTrouble } from '#io/logger.ts'
import type { Beat } from '#feed/records/records.ts'
import type { BlockTime } from './block-time.ts'
import { isTimeout } from './client/calls.ts'
import { fetchHead, fetchRef } from './client/fetch.ts'
import { FOLLOW_FAILURE_TIMEOUT_MS } from './limits.ts'
import type { Publisher } from './publish/publisher.ts'
import { isClientTrouble, type Session, setPhase } from './session/session.ts'
import { isOutOfReach } from './source/dev-client.ts'
import type { Walk } from './client/walk.ts'
import { lastKnownBlock } from './session/next-fork.ts'

/** Least time between two beats, even with a shorter block time, and between two polls, which take three calls each. */
const HEARTBEAT_INTERVAL_MIN_MS = 50
/** Lower bound of the interval for polling the client's latest, safe and finalized blocks. */
const POLL_INTERVAL_MIN_MS = 100

export async function followHeads(
  session: Session,
  walk: Pick<Walk, 'advance'>,
  blockTime: BlockTime,
  signal: AbortSignal,
): Promise<void> {
  const { client, clock, log, metrics } = session.parts
  const trouble = logTrouble(log, {
    says: 'a new head could not be followed: the next poll tries again',
    over: 'heads are followed again',
  })
  let failing: { readonly sinceMs: number; readonly lastMs: number } | undefined
  for (let target: BlockRef | undefined; ; ) {
    await session.news.hear(signal)
    if (signal.aborted) return
    // On a quiet chain no attempt may follow a failure. A much later failure is then a new one.
    const sinceMs =
      failing && clock.nowMs() - failing.lastMs < FOLLOW_FAILURE_TIMEOUT_MS ? failing.sinceMs : undefined
    failing = undefined
    const failed = (): void => {
      failing = { sinceMs: sinceMs ?? clock.nowMs(), lastMs: clock.nowMs() }
      if (failing.lastMs - failing.sinceMs < FOLLOW_FAILURE_TIMEOUT_MS) return
      session.settledHead = undefined // so that the same head makes it `serving` again
      setPhase(session, 'syncing')
    }
    try {
      const latest = await fetchHead(client)
      if (latest === undefined)
        throw new Fault('master/client-error', 'the execution client has no newest block')
      target = latest
      const settled = session.settledHead
      if (settled !== undefined && sameBlock(latest, settled)) continue
      blockTime.headArrived(clock.nowMs(), latest)
      metrics.clientHead.set(latest.number)
      session.clientHead = latest
      session.clientHeadAtMs = Math.floor(clock.wallMs())
      session.standingChanged()
      const known = await lastKnownBlock(session, latest)
      const reached = await walk.advance(known, signal)
      const outcome = reached === 'reached' && known !== latest ? 'refused' : reached
      if (outcome === 'left') {
        failed() // usually the client went elsewhere meanwhile, but one that syncs anew stays there for hours
        continue
      }
      if (outcome === 'gap' || outcome === 'held') {
        setPhase(session, 'syncing') // so that no peer waits for this master
        continue
      }
      session.settledHead = latest
      trouble.over()
      session.conditions.set('master/block-refused', outcome === 'refused')
      setPhase(session, outcome === 'reached' ? 'serving' : 'syncing')
    } catch (thrown) {
      if (signal.aborted) return
      if (!isClientTrouble(thrown)) throw thrown
      if (faultCode(thrown) !== 'master/client-garbled') {
        trouble.met({ reason: messageOf(thrown) })
        failed()
        continue
      }
      // A block that cannot be decoded stays so (anvil's impersonated transactions have no signature): wait for another head.
      log.error('the client gives a block that is none', { reason: messageOf(thrown) })
      metrics.blocksRejected.add(1)
      session.conditions.set('master/block-refused', true)
      if (target !== undefined) session.settledHead = target
      setPhase(session, 'syncing')
    }
  }
}

/** Sends beats at the configured interval, or every half block time if that is shorter. */
export async function beat(
  session: Session,
  publisher: Publisher,
  blockTime: BlockTime,
  version: string,
  signal: AbortSignal,
): Promise<void> {
  while (!signal.aborted) {
    publisher.beat(beatOf(session, version))
    await session.parts.clock.sleep(pauseMs(session, blockTime, HEARTBEAT_INTERVAL_MIN_MS), signal)
  }
}

/** The option, or half a block time if that is shorter. */
function pauseMs(session: Session, blockTime: BlockTime, minMs: number): number {
  const half = (blockTime.ms() ?? Number.POSITIVE_INFINITY) / 2
  return Math.min(session.options.heartbeatMs, Math.max(half, minMs))
}

/** A master without its client cannot lead. Its beats say `syncing` until the client is back. */
export function beatOf(session: Session, version: string): Beat {
  const away = session.phase === 'serving' && !session.parts.client.connected()
  const phase =
    session.maintaining && session.phase !== 'draining' ? 'maintaining' : away ? 'syncing' : session.phase
  const head = session.clientHead as BlockRef
  const { enode } = session
  const client = { id: session.options.clientId, version, ...(enode !== undefined && { enode }) }
  const forks = (session.rules?.now().forks ?? []).map((fork) =>
    fork.at === session.refusedFork?.at ? { ...fork, isRefused: true as const } : fork,
  )
  return { kind: 'beat', phase, head, client, ...(forks.length > 0 && { forks }) }
}

export async function poll(
  session: Session,
  publisher: Publisher,
  blockTime: BlockTime,
  signal: AbortSignal,
): Promise<void> {
  const { client, clock, executor, log } = session.parts
  while (!signal.aborted) {
    try {
      const [head, safe, finalized] = await Promise.all(
        ['latest', 'safe', 'finalized'].map((tag) => fetchRef(client, tag)),
      )
      if (head === undefined || session.settledHead === undefined || !sameBlock(head, session.settledHead))
        session.news.ring()
      if (!session.isForDevelopment || isOutOfReach(finalized, head)) {
        publisher.marks(safe, finalized)
        if (finalized !== undefined) await executor.ask('finalize', { number: finalized.number })
      }
    } catch (thrown) {
      if (signal.aborted || !isClientTrouble(thrown)) throw thrown
      log.debug('the client could not be polled', { reason: messageOf(thrown) })
      if (isTimeout(thrown)) session.news.ring() // a client that hangs announces no head
    }
    // Only a call shows that a client hangs. Two polls a beat show it within two seconds on a slow chain too.
    const halfBeatMs = Math.max(POLL_INTERVAL_MIN_MS, session.options.heartbeatMs / 2)
    await clock.sleep(Math.min(halfBeatMs, pauseMs(session, blockTime, POLL_INTERVAL_MIN_MS)), signal)
  }
}
