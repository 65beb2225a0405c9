/**
 * Engine API catch-up: brings a lagging execution client to the feed's head, if the operator allows it
 * (`--engine`).
 *
 * The master sends verified blocks from the feed with `engine_newPayload`, always on top of the client's own
 * head. After each batch it calls `engine_forkchoiceUpdated` and reads the head back, because the response
 * alone does not show that it moved. Each attempt without progress doubles the retry delay.
 *
 * If a consensus client moves the head meanwhile, the catch-up stops and retries later. The Engine API has no
 * compare-and-swap, so an update that lands between the master's check and its own update is overwritten
 * until the consensus client's next one.
 */
import { type BlockRef, describeBlock, sameBlock } from '#chain/block/block-ref.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import type { BlockTime } from '#master/block-time.ts'
import { BEHIND_BLOCKS_MAX } from '#master/session/health.ts'
import type { EngineClient } from '#master/client/engine-client.ts'
import type { FrameReader } from '#master/feed/feed-frames.ts'
import { isTransient } from '#master/feed/feed-link.ts'
import { fetchRef } from '#master/client/fetch.ts'
import { moveHead, rejectionReason, ENGINE_CATCH_UP } from './move-head.ts'
import { masterLimits } from '#master/limits.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import { isTransientClientError, type Session } from '#master/session/session.ts'

/** Cap of the backoff between attempts to send the client its missing blocks. */
const BACKOFF_MAX_MS = 30_000
const BEHIND_MS_MIN = masterLimits.clientLagTimeoutMs.value
/** The client's head is updated after this many blocks, and after the last one. */
const BATCH_BLOCKS = 64

export interface EngineCatchUpDeps {
  readonly readBack: ReadBack
  readonly frames: FrameReader
  readonly blockTime: BlockTime
}

/**
 * Catches the client up whenever it lags, until the signal is aborted. Returns immediately without an Engine
 * API client.
 */
export async function runEngineCatchUp(
  session: Session,
  feed: EngineCatchUpDeps,
  signal: AbortSignal,
): Promise<void> {
  const { client, engine, clock, log } = session.deps
  if (engine === undefined) return
  const { heartbeatMs } = session.options
  let pauseMs = heartbeatMs
  let inSyncAtMs = clock.nowMs()
  while (!signal.aborted) {
    try {
      const behind = session.maintaining ? undefined : await laggingHead(session, feed)
      if (behind === undefined) {
        inSyncAtMs = clock.nowMs()
        pauseMs = heartbeatMs
      } else if (clock.nowMs() - inSyncAtMs >= BEHIND_MS_MIN) {
        const hasAdvanced = await feed.blockTime.pauseDuring(() =>
          catchUpOnce(session, engine, feed, behind, signal),
        )
        pauseMs = hasAdvanced ? heartbeatMs : Math.min(2 * pauseMs, BACKOFF_MAX_MS)
      }
    } catch (error) {
      const isRetryable =
        isTransientClientError(error) || isTransient(error) || faultCode(error) === 'feed/too-old'
      if (signal.aborted || !isRetryable) throw error
      log.debug('cannot catch up execution client through the Engine API; retrying', {
        reason: messageOf(error),
      })
      // An unreachable client has its own condition.
      if (client.connected()) {
        session.clientCare.report(ENGINE_CATCH_UP, `failing: ${messageOf(error)}`, 'warn')
        pauseMs = Math.min(2 * pauseMs, BACKOFF_MAX_MS)
      }
    }
    await clock.sleep(pauseMs, signal)
  }
}

/** Returns the client's head if it lags behind the feed, or undefined otherwise. */
async function laggingHead(
  { deps, clientCare }: Session,
  feed: EngineCatchUpDeps,
): Promise<BlockRef | undefined> {
  const start = await fetchRef(deps.client, 'latest')
  const head = feed.readBack.heads()?.head
  if (start === undefined || head === undefined) return undefined
  if (head.number - start.number > BEHIND_BLOCKS_MAX) return start
  clientCare.report(ENGINE_CATCH_UP, 'on: client is at the head', 'info')
  return undefined
}

/** Makes one catch-up attempt and returns whether the client's head advanced. */
async function catchUpOnce(
  session: Session,
  engine: EngineClient,
  feed: EngineCatchUpDeps,
  start: BlockRef,
  signal: AbortSignal,
): Promise<boolean> {
  const { log, clock, metrics } = session.deps
  const startedMs = clock.nowMs()
  const sent = await sendBlocks(session, engine, feed, start, signal)
  if (sent.blocks === 0) return false
  metrics.engineBlocks.add(sent.blocks)
  log.info('sent blocks from the feed to execution client', {
    from: describeBlock(start),
    to: describeBlock(sent.to),
    blocks: sent.blocks,
    ms: Math.round(clock.nowMs() - startedMs),
  })
  return true
}

async function sendBlocks(
  session: Session,
  engine: EngineClient,
  feed: EngineCatchUpDeps,
  start: BlockRef,
  signal: AbortSignal,
): Promise<{ readonly to: BlockRef; readonly blocks: number }> {
  const { clientCare } = session
  let moved = start
  let at = start
  let blocks = 0
  const done = (): { to: BlockRef; blocks: number } => ({ to: moved, blocks: moved.number - start.number })
  const move = async (): Promise<boolean> => {
    if (sameBlock(at, moved)) return true
    if (!(await moveHead(session, engine, feed.readBack, moved, at))) return false
    moved = at
    return true
  }
  for (;;) {
    signal.throwIfAborted()
    const positions = feed.readBack.index.above(at, BATCH_BLOCKS)
    if (positions.length === 0 && sameBlock(at, start))
      clientCare.report(
        ENGINE_CATCH_UP,
        'waiting: client is on a branch that is not on the feed, or is behind the start of the feed',
        'warn',
      )
    for (const position of positions) {
      signal.throwIfAborted()
      const frame = await feed.frames.at(position)
      if (frame === undefined || frame.parent !== at.hash) break
      const call = await session.deps.executor.request('payload', frame)
      if ('reason' in call) {
        if (await move())
          clientCare.report(
            ENGINE_CATCH_UP,
            `stopped below block ${frame.block.number}: ${call.reason}`,
            'warn',
          )
        return done()
      }
      const reason = rejectionReason(await engine.request(call.method, call.params), (result) => result)
      if (reason !== undefined) {
        if (await move())
          clientCare.report(ENGINE_CATCH_UP, `client rejected block ${frame.block.number}: ${reason}`, 'warn')
        return done()
      }
      at = frame.block
      blocks++
    }
    if (blocks === 0 || !(await move())) return done()
    blocks = 0
  }
}
