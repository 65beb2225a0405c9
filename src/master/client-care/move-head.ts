/**
 * Sets an execution client's head through the Engine API and verifies that it moved.
 *
 * After a crash, a path-scheme geth may keep blocks above its head without their state. It responds VALID to
 * those blocks and to a fork choice update that names them, but its head does not move. `debug_setHead` to
 * its current head deletes them, so that they can be sent again.
 */
import { type BlockRef, sameBlock } from '#chain/block/block-ref.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchRef } from '#master/client/fetch.ts'
import type { Session } from '#master/session/session.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { EngineClient } from '#master/client/engine-client.ts'

const NO_BLOCK = `0x${'00'.repeat(32)}`
/** The name of this client care task in the log and in `drover maintain --status`. */
export const ENGINE_CATCH_UP = 'engine catch-up'

/**
 * Moves the client's head from `from` to `to` with `engine_forkchoiceUpdatedV3`.
 *
 * @returns false if a consensus client moved the head in the meantime, or if the head did not move.
 */
export async function moveHead(
  { deps: { client }, clientCare }: Session,
  engine: EngineClient,
  readBack: ReadBack,
  from: BlockRef,
  to: BlockRef,
): Promise<boolean> {
  const [latest, safe, finalized] = await Promise.all(
    ['latest', 'safe', 'finalized'].map((tag) => fetchRef(client, tag)),
  )
  if (latest === undefined || !sameBlock(latest, from)) {
    clientCare.report(ENGINE_CATCH_UP, "waiting: another program is moving the client's head", 'info')
    return false
  }
  const heads = readBack.heads()
  // Safe and finalized only advance, and never past the new head. NO_BLOCK leaves the client's value
  // unchanged.
  const up = (ours: BlockRef | undefined, theirs: BlockRef | undefined): string =>
    ours !== undefined && ours.number <= to.number && ours.number > (theirs?.number ?? 0)
      ? ours.hash
      : NO_BLOCK
  const state = {
    headBlockHash: to.hash,
    safeBlockHash: up(heads?.safe, safe),
    finalizedBlockHash: up(heads?.finalized, finalized),
  }
  const outcome = await engine.request('engine_forkchoiceUpdatedV3', [state, null])
  const reason = rejectionReason(
    outcome,
    (result) => (result as { payloadStatus?: unknown } | null)?.payloadStatus,
  )
  if (reason !== undefined) {
    clientCare.report(ENGINE_CATCH_UP, `client rejected block ${to.number} as its head: ${reason}`, 'warn')
    return false
  }
  const now = await fetchRef(client, 'latest')
  if (now === undefined || sameBlock(now, from)) {
    const reason = await deleteBlocksAbove(client, from)
    const state = `client has blocks without state above its head ${from.number}`
    // Some clients accept debug_setHead and do nothing, which shows only when the same head is stuck again.
    const isRepeated = clientCare.all().some((one) => one.state.includes(`${state}:`))
    if (reason !== undefined) clientCare.report(ENGINE_CATCH_UP, `stuck: ${state}; ${reason}`, 'warn')
    else if (isRepeated)
      clientCare.report(
        ENGINE_CATCH_UP,
        `stuck: ${state}: debug_setHead had no effect; restart the client`,
        'warn',
      )
    else clientCare.report(ENGINE_CATCH_UP, `${state}: resetting it to send them again`, 'info')
    return false
  }
  clientCare.report(ENGINE_CATCH_UP, 'on: client is behind, sending blocks', 'info')
  return true
}

/**
 * Returns why an Engine API call failed, or undefined if its status is VALID. SYNCING and ACCEPTED mean that
 * the client lacks the ancestors or their state.
 */
export function rejectionReason(
  outcome: RpcOutcome,
  statusIn: (result: unknown) => unknown,
): string | undefined {
  if ('error' in outcome) return outcome.error.message
  const { status, validationError } = (statusIn(outcome.result) ?? {}) as {
    status?: string
    validationError?: string | null
  }
  return status === 'VALID'
    ? undefined
    : `${status ?? 'no status'}${validationError ? ` (${validationError})` : ''}`
}

/**
 * Deletes the client's blocks above `head` with `debug_setHead`. Returns undefined on success, or else the
 * reason and the remedy.
 */
export async function deleteBlocksAbove(
  client: ExecutionClient,
  head: BlockRef,
): Promise<string | undefined> {
  const number = `0x${head.number.toString(16)}`
  const now = await fetchRef(client, 'latest')
  if (now === undefined || !sameBlock(now, head)) return 'its head has just moved'
  const outcome = await client.request('debug_setHead', [number])
  return 'error' in outcome
    ? `debug_setHead failed (${outcome.error.message}): enable the debug namespace on the --client endpoint, or run debug.setHead("${number}") in the client's console`
    : undefined
}
