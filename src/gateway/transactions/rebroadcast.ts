/**
 * Rebroadcasts pending transactions as the head moves, public ones to masters and private ones to relays,
 * until a served block includes the transaction or another one with its nonce. A master passes one on only if
 * its node has not had it, as after an outage or a restart. Each round checks all of them,
 * because otherwise mined transactions would fill the tracker and displace pending ones.
 *
 * When a node returns, a round offers all of them at once, because that node is about to decide again (submit.ts).
 */
import { fromUtf8, joinParts, utf8 } from '#base/lib/bytes.ts'
import type { Clock, Timer } from '#base/io/clock.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { MasterSelector } from '#gateway/forward/master-selector.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { isUnmined } from './receipt-polls.ts'
import { classifyError } from '#ethereum/rpc/dialect/client-errors.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import type { InternalReader, ReadOptions } from '#gateway/forward/internal-reads.ts'
import type { Visibility, Tracking, PendingEntry } from './tracker.ts'
import { errorMessageOf, RELAYS_UNREACHABLE, type Submit } from './submit.ts'

/** Minimum interval between rounds. A fast chain produces blocks more often than this. */
const EVERY_MS = 1_000
/**
 * Interval between rounds while the head stands still, which it may do because the node that builds blocks has
 * missed a transaction. It is longer than Ethereum's slot.
 */
const STILL_HEAD_MS = 15_000
/** Relays keep a transaction for several blocks, and rate-limit their callers. */
const PRIVATE_EVERY_MS = 12_000
/** Tracked transactions looked up in one request to a replica. */
const LOOKUPS_MAX = 64
/** Transactions rebroadcast per round; the others follow in later rounds. */
const RESENT_MAX = 64
const ROUND_MS = 10_000
const REJECTION_CHARACTERS_MAX = 256

interface Deps extends Tracking {
  readonly masters: MasterSelector
  readonly lanes: Readonly<Record<Visibility, Submit>>
  readonly reader: InternalReader
  readonly clock: Clock
  readonly metrics: GatewayMetrics
}

/** Creates the rebroadcaster, and returns the function to call whenever the served head moves. */
export function createRebroadcast(deps: Deps, scope: Scope): () => void {
  const { clock, tracker, masters } = deps
  let isChecking = false
  let isSending = false
  let lastMs = clock.nowMs()
  /** The last return of a node for which a round has offered all transactions. */
  let coveredReturnMs = -Infinity
  const hasNodeReturned = (): boolean => masters.lastReturnMs > coveredReturnMs
  let timer: Timer | undefined
  scope.defer(() => timer?.cancel())
  const round = async (signal: AbortSignal): Promise<void> => {
    const open = await settle(deps, signal).finally(() => (isChecking = false))
    // Slow nodes delay the next broadcast, but not the next lookup.
    if (isSending) return
    isSending = true
    const due = chooseDue(open, clock.nowMs(), hasNodeReturned() ? Infinity : RESENT_MAX)
    coveredReturnMs = masters.lastReturnMs
    await resend(due, deps, signal).finally(() => (isSending = false))
  }
  const startRound = (): void => {
    if (scope.signal.aborted) return
    timer?.cancel()
    if (tracker.count === 0) coveredReturnMs = masters.lastReturnMs
    timer = clock.after(hasNodeReturned() ? EVERY_MS : STILL_HEAD_MS, startRound)
    if (isChecking || tracker.count === 0 || clock.nowMs() - lastMs < EVERY_MS) return
    isChecking = true
    lastMs = clock.nowMs()
    scope.spawn('rebroadcast transactions', round)
  }

  // Only the process that is told of new heads rebroadcasts, and it has a timer from the first one on.
  scope.defer(
    masters.watch(() => {
      if (timer === undefined || !hasNodeReturned()) return
      timer.cancel()
      timer = clock.after(0, startRound)
    }),
  )
  return startRound
}

/**
 * Finishes the pending transactions that the served chain has included or replaced.
 *
 * @returns those that are confirmed to be still pending
 */
async function settle(deps: Deps, signal: AbortSignal): Promise<PendingEntry[]> {
  const { tracker, commit, reader, clock } = deps
  const waiting = tracker.pending()
  const limits = { untilMs: clock.nowMs() + ROUND_MS, caller: { signal } }
  const options: ReadOptions = {
    ...limits,
    minBlock: 0,
    needs: { part: 'all', lane: 'heavy' }, // receipts and nonces
    isAbsent: async ({ call, searched }) =>
      call.method === 'eth_getTransactionReceipt' && isUnmined(call.params, { ...limits, searched }, deps),
  }
  const open: PendingEntry[] = []
  for (let at = 0; at < waiting.length; at += LOOKUPS_MAX) {
    if (signal.aborted || clock.nowMs() >= options.untilMs) break
    const some = waiting.slice(at, at + LOOKUPS_MAX)
    const outcomes = await lookUp(some, options, reader)
    if (outcomes === undefined) continue
    for (const [i, one] of some.entries()) {
      const outcome = outcomes[i]
      if (outcome === undefined) open.push(one)
      else void commit({ kind: 'end', hash: one.hash, status: outcome })
    }
  }
  return open
}

async function resend(due: readonly PendingEntry[], deps: Deps, signal: AbortSignal): Promise<void> {
  const { tracker, clock } = deps
  for (const one of due) {
    if (signal.aborted) return
    // Its sender or a block may have replaced it during this round.
    if (tracker.find(one.hash, one.callerKey) !== one) continue
    one.sentMs = clock.nowMs()
    deps.metrics.transactionsRebroadcast.add(1)
    const sending = resendOne(one, due, deps)
    if (one.lane === 'public') await sending
    else await Promise.race([sending, clock.sleep(RELAY_WAIT_MS)])
  }
}
/** A hung relay must not delay the public transactions. */
const RELAY_WAIT_MS = 50

/**
 * Chooses the transactions of one round, in the order of their acceptance. Senders take turns, and each starts at
 * its lowest nonce, because a node that has lost its pool rejects a blob transaction after a gap.
 */
function chooseDue(open: readonly PendingEntry[], nowMs: number, countMax: number): PendingEntry[] {
  const due = open.filter(({ lane, sentMs }) => lane === 'public' || nowMs - sentMs >= PRIVATE_EVERY_MS)
  const bySender = Map.groupBy(due, ({ hash, senderNonce }) => senderNonce?.from ?? hash)
  const chosen = new Set(
    [...bySender.values()]
      .map((own) => own.sort((a, b) => (a.senderNonce?.nonce ?? 0) - (b.senderNonce?.nonce ?? 0)))
      .sort(([a], [b]) => (a?.sentMs ?? 0) - (b?.sentMs ?? 0))
      .flat()
      .slice(0, countMax),
  )
  return due.filter((one) => chosen.has(one))
}

/** Offers a tracked transaction to its servers again, and records their rejection if none has had it or takes it. */
export async function resendOne(
  one: PendingEntry,
  batch: object,
  { lanes, commit, clock }: Pick<Deps, 'lanes' | 'commit' | 'clock'>,
): Promise<void> {
  const transaction = { hash: one.hash, senderNonce: one.senderNonce, isRebroadcast: true } as const
  const response = await lanes[one.lane]([one.raw], clock.nowMs() + ROUND_MS, {
    batch,
    transaction,
    isIdempotent: true,
  })
  if (response === undefined || response === RELAYS_UNREACHABLE) return
  const rejection = errorMessageOf(response)?.slice(0, REJECTION_CHARACTERS_MAX)
  if (rejection !== one.rejection) await commit({ kind: 'rebroadcast', hash: one.hash, rejection })
}

/** Looks up the outcome of each transaction at the served head. Returns undefined if no replica responds. */
async function lookUp(due: readonly PendingEntry[], options: ReadOptions, reader: InternalReader) {
  const senders = [...new Set(due.flatMap(({ senderNonce }) => senderNonce?.from ?? []))]
  const calls = [
    ...due.map(({ hash }) => ({ method: 'eth_getTransactionReceipt', params: [hash] })),
    ...senders.map((from) => ({ method: 'eth_getTransactionCount', params: [from, 'latest'] })),
  ]
  const body = utf8(JSON.stringify(calls.map((call, id) => ({ jsonrpc: '2.0', id, ...call }))))
  const routed = await reader.read(body, options)
  if (routed === undefined) return undefined
  const { items } = routed.response
  // Only a receipt is large enough to be streamed.
  if (items[0]?.kind === 'streamed') items[0].stream.cancel()
  return due.map(({ senderNonce, rejection }, i) => {
    if (items[i]?.kind === 'streamed' || resultIn(items[i]) !== undefined) return 'included'
    if (items[i]?.kind === 'retry') return undefined
    const count = senderNonce && resultIn(items[due.length + senders.indexOf(senderNonce.from)])
    // If replicas lack the sender's nonce, use the node's rejection from the last round.
    const isUsed =
      senderNonce && count !== undefined
        ? Number(count) > senderNonce.nonce
        : classifyError({ code: CODE.server, message: rejection ?? '' }) === 'nonceTooLow'
    return isUsed ? 'replaced' : undefined
  })
}

/** Extracts the result of a response. Returns undefined for `null` and for an error too. */
function resultIn(item: ResponseItem | undefined): unknown {
  if (item?.kind !== 'responded' && item?.kind !== 'encoded') return undefined
  const text = item.kind === 'responded' ? item.json : fromUtf8(joinParts(item.parts))
  return (JSON.parse(text) as { readonly result?: unknown }).result ?? undefined
}
