/**
 * Keeps polls for the receipts of sent transactions off the nodes (docs/develop/consistency.md#receipt-polls).
 *
 * If a replica that lacks old blocks does not find a transaction, it cannot tell whether that is pending or
 * in one of those blocks. A master can rule out the old blocks, because it records the sender and nonce of
 * each transaction that a gateway has sent. All masters with a short round trip are asked, because any one
 * may have missed the transaction or restarted since. Distant masters are not, because every lookup of an old
 * receipt would wait for them.
 */
import { anySignal } from '#base/lib/abort.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import {
  type AbsenceQuery,
  PROVE_ABSENCE,
  RECORD_TRANSACTION,
  type SentTransaction,
} from '#cluster/link/codec/sent-transactions.ts'
import { splitByDistance } from '#cluster/net/distance.ts'
import { encodeCall, requestMaster } from '#gateway/forward/master-request.ts'
import { type MasterSelector, slowAfterMs } from '#gateway/forward/master-selector.ts'
import type { SearchedRange } from '#gateway/forward/transaction-lookup.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import type { TransactionTracker } from './tracker.ts'

/**
 * How long after its last status a master is waited for. The wait is limited, because an upstream may serve
 * the call if all masters have stalled.
 */
const WAIT_MS_MAX = 2_000

export interface ReceiptPollDeps {
  readonly masters: Pick<MasterSelector, 'alive' | 'stalled'>
  readonly tracker: TransactionTracker
  readonly clock: Clock
  readonly metrics: GatewayMetrics
}

/**
 * Returns true if a master proves that a transaction, which a replica has not found in the blocks `searched`,
 * is in no older block either.
 *
 * @param params those of a valid lookup by hash
 */
export async function isUnmined(
  params: unknown,
  { searched, ...limits }: CallLimits & { readonly searched: SearchedRange },
  deps: ReceiptPollDeps,
): Promise<boolean> {
  if (!Array.isArray(params)) return false

  const hash = String(params[0]).toLowerCase()
  const { head, finalized } = searched.head
  const query: AbsenceQuery = { hash, chainFrom: searched.chainFrom, head, finalized: finalized.number }

  // Include the sender and nonce, so that a restarted master learns of the transaction before the next rebroadcast.
  const senderNonce = deps.tracker.find(hash, limits.caller.callerKey)?.senderNonce
  const body = encodeCall(PROVE_ABSENCE, [query], { transaction: senderNonce && { hash, senderNonce } })
  const isProven = await anyMasterConfirms(body, limits, deps)

  deps.metrics.receiptPolls.add(1, { outcome: isProven ? 'proven' : 'forwarded' })
  if (isProven) limits.caller.explain?.('a master has ruled out the blocks that no replica has searched')
  return isProven
}

/**
 * Sends the hash, sender and nonce of a private transaction, one that goes to a relay instead of a node, to
 * all masters. Waits until one has them.
 */
export async function recordAtMasters(
  transaction: SentTransaction,
  limits: CallLimits,
  deps: Pick<ReceiptPollDeps, 'masters' | 'clock'>,
): Promise<void> {
  const body = encodeCall(RECORD_TRANSACTION, [], { transaction })
  await anyMasterConfirms(body, { ...limits, reachesAll: true }, deps)
}

/**
 * Sends a call to the nearest masters, and returns whether one responds with true. Once a master has
 * responded with anything else, the remaining ones are waited for only until they count as slow
 * (`slowAfterMs`).
 *
 * @param limits.reachesAll includes the distant masters, and leaves the remaining requests running
 */
async function anyMasterConfirms(
  body: Uint8Array,
  { untilMs, caller, reachesAll }: CallLimits & { readonly reachesAll?: true },
  { masters, clock }: Pick<ReceiptPollDeps, 'masters' | 'clock'>,
): Promise<boolean> {
  const alive = masters.alive()
  const all = alive.length > 0 ? alive : masters.stalled()
  const [links] = reachesAll ? [all] : splitByDistance(all, ({ roundTrip }) => roundTrip)

  // Wait until `WAIT_MS_MAX` after the newest status that any of these masters has sent.
  const lastStatusMs = Math.max(...links.map((link) => link.lastStatus()?.atMs ?? -Infinity))
  const waitMs = lastStatusMs + WAIT_MS_MAX - clock.nowMs()
  if (waitMs <= 0) return false

  const { promise, resolve, reject } = Promise.withResolvers<boolean>()
  const over = new AbortController()
  const signal = reachesAll ? caller.signal : anySignal(caller.signal, over.signal)
  const giveUp = (): void => resolve(false)
  const timeout = clock.after(waitMs, giveUp)
  let grace: Timer | undefined

  const requests = links.map(async (link) => {
    const each = { untilMs, clock, caller: { signal, callerKey: caller.callerKey } }
    const { value: response } = await requestMaster(link, body, each)
    if (response?.json === 'true') resolve(true)
    else if (response !== undefined && !over.signal.aborted) grace ??= clock.after(slowAfterMs(links), giveUp)
  })
  Promise.all(requests).then(giveUp, reject)

  try {
    return await promise
  } finally {
    timeout.cancel()
    grace?.cancel()
    over.abort()
  }
}
