/**
 * Moves a client's head through the Engine API, and sees whether it moved. A client that was killed may keep blocks above its head without
 * their state (geth with the path scheme). It answers VALID to them and to a move of its head there, and stays where it is. Setting its head
 * to the block where it stands makes it forget them: then they can be given to it.
 */
import { type BlockRef, sameBlock } from '#chain/block/block-ref.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchRef } from '#master/client/fetch.ts'
import type { Session } from '#master/session/session.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { EngineClient } from '#master/client/engine-client.ts'

const NO_BLOCK = `0x${'00'.repeat(32)}`
/** The name of this aid in the log and in `drover maintain --status`. */
export const WHAT = 'engine help'

/** False if a consensus client has moved the client's head meanwhile, or if the head does not move. */
export async function moveHead(
  { parts: { client }, aids }: Session,
  engine: EngineClient,
  readBack: ReadBack,
  from: BlockRef,
  to: BlockRef,
): Promise<boolean> {
  const [latest, safe, finalized] = await Promise.all(
    ['latest', 'safe', 'finalized'].map((tag) => fetchRef(client, tag)),
  )
  if (latest === undefined || !sameBlock(latest, from)) {
    aids.tell(WHAT, 'waits: another program moves the client’s head', 'info')
    return false
  }
  const heads = readBack.heads()
  // Marks only move up, and never past this head. With NO_BLOCK the client keeps its own mark.
  const up = (ours: BlockRef | undefined, theirs: BlockRef | undefined): string =>
    ours !== undefined && ours.number <= to.number && ours.number > (theirs?.number ?? 0)
      ? ours.hash
      : NO_BLOCK
  const state = {
    headBlockHash: to.hash,
    safeBlockHash: up(heads?.safe, safe),
    finalizedBlockHash: up(heads?.finalized, finalized),
  }
  const outcome = await engine.ask('engine_forkchoiceUpdatedV3', [state, null])
  const why = refusalOf(outcome, (result) => (result as { payloadStatus?: unknown } | null)?.payloadStatus)
  if (why !== undefined) {
    aids.tell(WHAT, `the client does not take block ${to.number} as its head: ${why}`, 'warn')
    return false
  }
  const now = await fetchRef(client, 'latest')
  if (now === undefined || sameBlock(now, from)) {
    const whyNot = await forgetKnownBlocks(client, from)
    const state = `the client has blocks above its head, ${from.number}, without their state`
    if (whyNot === undefined) aids.tell(WHAT, `${state}: it forgets them and is given them again`, 'info')
    else aids.tell(WHAT, `stuck: ${state}; ${whyNot}`, 'warn')
    return false
  }
  aids.tell(WHAT, 'on: the client is behind, and is given blocks', 'info')
  return true
}

/** Undefined for VALID. SYNCING and ACCEPTED mean that the client lacks the parents or their state. */
export function refusalOf(outcome: RpcOutcome, statusIn: (result: unknown) => unknown): string | undefined {
  if ('error' in outcome) return outcome.error.message
  const { status, validationError } = (statusIn(outcome.result) ?? {}) as {
    status?: string
    validationError?: string | null
  }
  return status === 'VALID'
    ? undefined
    : `${status ?? 'no status'}${validationError ? ` (${validationError})` : ''}`
}

/** Undefined on success. Otherwise the reason, and what an operator can do. */
export async function forgetKnownBlocks(
  client: ExecutionClient,
  head: BlockRef,
): Promise<string | undefined> {
  const number = `0x${head.number.toString(16)}`
  const now = await fetchRef(client, 'latest')
  if (now === undefined || !sameBlock(now, head)) return 'its head has just moved'
  const outcome = await client.ask('debug_setHead', [number])
  return 'error' in outcome
    ? `it refuses debug_setHead (${outcome.error.message}): open its namespace debug at --client, or run debug.setHead("${number}") in its console`
    : undefined
}
