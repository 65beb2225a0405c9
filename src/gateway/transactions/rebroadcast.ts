/**
 * Rebroadcasts the pending transactions that this gateway has accepted, until a served block includes the
 * transaction or another one with its nonce. Public ones go to the masters, and private ones to the private
 * relays. A master passes one on only if its node has not had it, as after an outage or a restart.
 *
 * The work is done in *rounds*, as the head moves. Each round looks up all transactions in the *tracker*, the
 * bounded list of the accepted ones, because mined transactions would otherwise fill it and displace pending
 * ones.
 *
 * When a node returns from an outage, the next round rebroadcasts all pending transactions at once. That node
 * will soon accept or reject new transactions again, and must know which nonces are taken by then
 * (submit.ts).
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
 * Interval between rounds while the head does not move, which may be because the node that builds blocks has
 * missed a transaction. It is longer than Ethereum's slot.
 */
const STILL_HEAD_MS = 15_000
/**
 * Interval for a private transaction. It is longer, because relays keep a transaction for several blocks, and
 * rate-limit their callers.
 */
const PRIVATE_EVERY_MS = 12_000
/** Tracked transactions looked up in one request to a replica. */
const LOOKUPS_MAX = 64
/** Transactions rebroadcast per round; the others follow in later rounds. */
const RESENT_MAX = 64
/** The timeout for the lookups of a round, and for each rebroadcast. */
const ROUND_MS = 10_000
/** How long a round waits for the relays, so that a hung relay does not delay the public transactions. */
const RELAY_WAIT_MS = 50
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
  /**
   * The time at which a node last returned from an outage (`masters.lastReturnMs`), as of the last round that
   * rebroadcast all transactions.
   */
  let coveredReturnMs = -Infinity
  const hasNodeReturned = (): boolean => masters.lastReturnMs > coveredReturnMs
  let timer: Timer | undefined
  scope.defer(() => timer?.cancel())

  const round = async (signal: AbortSignal): Promise<void> => {
    const stillPending = await settle(deps, signal).finally(() => {
      isChecking = false
    })

    // Skip the broadcast while the previous one is still waiting for slow nodes. The lookups above continue regardless.
    if (isSending) return
    isSending = true

    const due = chooseDue(stillPending, clock.nowMs(), hasNodeReturned() ? Infinity : RESENT_MAX)
    coveredReturnMs = masters.lastReturnMs
    await resend(due, deps, signal).finally(() => {
      isSending = false
    })
  }

  const startRound = (): void => {
    if (scope.signal.aborted) return

    // Schedule the next round, in case the head does not move.
    timer?.cancel()
    if (tracker.count === 0) coveredReturnMs = masters.lastReturnMs
    timer = clock.after(hasNodeReturned() ? EVERY_MS : STILL_HEAD_MS, startRound)

    if (isChecking || tracker.count === 0 || clock.nowMs() - lastMs < EVERY_MS) return
    isChecking = true
    lastMs = clock.nowMs()
    scope.spawn('rebroadcast transactions', round)
  }

  // Start a round when a node returns. Only the process in which `startRound` is called for new heads has a
  // timer, so the gateway's other workers do nothing.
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
 * Looks up the pending transactions, and marks those that the served chain has included or replaced as
 * finished in the tracker.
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

    // A replica may lack the old blocks, so a receipt that it has not found would need a node. Skip the node
    // if a master proves that the transaction is in no block before those `searched`.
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

/** Rebroadcasts transactions one after another. */
async function resend(due: readonly PendingEntry[], deps: Deps, signal: AbortSignal): Promise<void> {
  const { tracker, clock } = deps
  for (const entry of due) {
    if (signal.aborted) return
    // Skip a transaction that its sender or a block has replaced during this round.
    if (tracker.find(entry.hash, entry.callerKey) !== entry) continue

    entry.sentMs = clock.nowMs()
    deps.metrics.transactionsRebroadcast.add(1)
    const sending = resendOne(entry, due, deps)
    if (entry.lane === 'public') await sending
    else await Promise.race([sending, clock.sleep(RELAY_WAIT_MS)])
  }
}

/**
 * Chooses the transactions of one round, and returns them in the order of their acceptance. The senders that
 * have waited longest are chosen first. Each starts at its lowest nonce, because a node that has lost its
 * pool rejects a blob transaction whose preceding nonce is missing.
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

/**
 * Submits a tracked transaction to the nodes or relays again. It records the error if they reject the
 * transaction, and clears it if one accepts or already has it.
 *
 * @param batch identifies the transactions that each server must receive in order
 */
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

/**
 * Looks up each transaction at the served head, and returns `included`, `replaced`, or undefined if it is
 * still pending. Returns undefined instead of the list if no replica responds.
 */
async function lookUp(due: readonly PendingEntry[], options: ReadOptions, reader: InternalReader) {
  const senders = [...new Set(due.flatMap(({ senderNonce }) => senderNonce?.from ?? []))]
  const calls = [
    ...due.map(({ hash }) => ({ method: 'eth_getTransactionReceipt', params: [hash] })),
    ...senders.map((from) => ({ method: 'eth_getTransactionCount', params: [from, 'latest'] })),
  ]
  const body = utf8(JSON.stringify(calls.map((call, id) => ({ jsonrpc: '2.0', id, ...call }))))

  const routed = await reader.read(body, options)
  if (routed === undefined) return undefined

  // Cancel a streamed response without reading it. Only a receipt can be that large, so its transaction is included.
  const { items } = routed.response
  if (items[0]?.kind === 'streamed') items[0].stream.cancel()

  return due.map(({ senderNonce, rejection }, i) => {
    if (items[i]?.kind === 'streamed' || resultIn(items[i]) !== undefined) return 'included'
    if (items[i]?.kind === 'retry') return undefined

    // A transaction without a receipt was replaced if its nonce is used. If the replicas lack the sender's nonce, use
    // the node's rejection from the last round.
    const count = senderNonce && resultIn(items[due.length + senders.indexOf(senderNonce.from)])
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
