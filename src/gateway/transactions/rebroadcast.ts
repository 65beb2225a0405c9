/**
 * Rebroadcasts pending transactions as the head moves, public ones to masters and private ones to relays,
 * until a served block includes the transaction or another one with its nonce. So an execution client that
 * restarted, was down, or evicted them from a full pool receives them again. Each round checks all of them,
 * because otherwise mined transactions would fill the tracker and displace pending ones.
 */
import { fromUtf8, joinParts, utf8 } from '#lib/bytes.ts'
import type { Clock } from '#io/clock.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { Asking, Router } from '#gateway/routing/router.ts'
import type { AnswerItem } from '#rpc/answer.ts'
import type { Lane, Ledger, Waiting } from './ledger.ts'
import { messageIn, NONCE_USED, RELAYS_AWAY, type Submit } from './submit.ts'

/** Minimum interval between rounds. A fast chain produces blocks more often than this. */
const EVERY_MS = 1_000
/** Relays keep a transaction for several blocks, and rate-limit their callers. */
const PRIVATE_EVERY_MS = 12_000
/** Tracked transactions looked up in one request to a replica. */
const LOOKUPS_MAX = 64
/** Transactions rebroadcast per round; the others follow in later rounds. */
const RESENT_MAX = 64
const ROUND_MS = 10_000
const REFUSAL_CHARACTERS_MAX = 256

interface Parts {
  readonly ledger: Ledger
  readonly lanes: Readonly<Record<Lane, Submit>>
  readonly router: Router
  readonly clock: Clock
  readonly metrics: GatewayMetrics
}

/** Creates the rebroadcaster, and returns the function to call whenever the served head moves. */
export function createRebroadcast(
  parts: Parts,
  spawn: (task: (signal: AbortSignal) => Promise<void>) => void,
): () => void {
  const { clock, ledger } = parts
  let isLooking = false
  let isSending = false
  let lastMs = clock.nowMs()
  const round = async (signal: AbortSignal): Promise<void> => {
    const open = await settle(parts, signal).finally(() => (isLooking = false))
    // Slow execution clients delay the next broadcast, but not the next lookup.
    if (isSending) return
    isSending = true
    await resend(open, parts, signal).finally(() => (isSending = false))
  }
  return () => {
    if (isLooking || ledger.count === 0 || clock.nowMs() - lastMs < EVERY_MS) return
    isLooking = true
    lastMs = clock.nowMs()
    spawn(round)
  }
}

/**
 * Finishes the pending transactions that the served chain has included or replaced.
 *
 * @returns those that are confirmed to be still pending
 */
async function settle({ ledger, router, clock }: Parts, signal: AbortSignal): Promise<Waiting[]> {
  const waiting = ledger.waiting()
  const asking = { minBlock: 0, repeatable: true, untilMs: clock.nowMs() + ROUND_MS, asker: { signal } }
  const open: Waiting[] = []
  for (let at = 0; at < waiting.length; at += LOOKUPS_MAX) {
    if (signal.aborted || clock.nowMs() >= asking.untilMs) break
    const some = waiting.slice(at, at + LOOKUPS_MAX)
    const fates = await lookUp(some, asking, router)
    if (fates === undefined) continue
    for (const [i, one] of some.entries()) {
      const fate = fates[i]
      if (fate === undefined) open.push(one)
      else ledger.end(one.hash, fate)
    }
  }
  return open
}

async function resend(open: readonly Waiting[], parts: Parts, signal: AbortSignal): Promise<void> {
  const { ledger, clock } = parts
  const due = open
    .filter(({ lane, sentMs }) => lane === 'public' || clock.nowMs() - sentMs >= PRIVATE_EVERY_MS)
    .sort((a, b) => a.sentMs - b.sentMs)
    .slice(0, RESENT_MAX)
  for (const one of due) {
    if (signal.aborted) return
    // Its sender or a block may have replaced it during this round.
    if (ledger.find(one.hash, one.client) !== one) continue
    one.sentMs = clock.nowMs()
    parts.metrics.transactionsRebroadcast.add(1)
    const sending = again(one, parts)
    if (one.lane === 'public') await sending
    else await Promise.race([sending, clock.sleep(RELAY_PATIENCE_MS)])
  }
}
/** A hung relay must not delay the public transactions. */
const RELAY_PATIENCE_MS = 50

async function again(one: Waiting, { lanes, clock }: Parts): Promise<void> {
  const answer = await lanes[one.lane]([one.raw], clock.nowMs() + ROUND_MS)
  if (answer !== undefined && answer !== RELAYS_AWAY)
    one.refusal = messageIn(answer)?.slice(0, REFUSAL_CHARACTERS_MAX)
}

/** Looks up the outcome of each transaction at the served head. Returns undefined if no replica responds. */
async function lookUp(due: readonly Waiting[], asking: Asking, router: Router) {
  const senders = [...new Set(due.flatMap(({ place }) => place?.from ?? []))]
  const calls = [
    ...due.map(({ hash }) => ({ method: 'eth_getTransactionReceipt', params: [hash] })),
    ...senders.map((from) => ({ method: 'eth_getTransactionCount', params: [from, 'latest'] })),
  ]
  const body = utf8(JSON.stringify(calls.map((call, id) => ({ jsonrpc: '2.0', id, ...call }))))
  const routed = await router.ask(body, asking)
  if (routed.kind !== 'answer') return undefined
  const { items } = routed.answer
  // Only a receipt is large enough to be streamed.
  if (items[0]?.kind === 'streamed') items[0].stream.cancel()
  return due.map(({ place, refusal }, i) => {
    if (items[i]?.kind === 'streamed' || resultIn(items[i]) !== undefined) return 'included'
    if (items[i]?.kind === 'retry') return undefined
    const count = place && resultIn(items[due.length + senders.indexOf(place.from)])
    // If replicas lack the sender's nonce, use the execution client's rejection from the last round.
    const isUsed = place && count !== undefined ? Number(count) > place.nonce : NONCE_USED.test(refusal ?? '')
    return isUsed ? 'replaced' : undefined
  })
}

/** Extracts the result of a response. Returns undefined for `null` and for an error too. */
function resultIn(item: AnswerItem | undefined): unknown {
  if (item?.kind !== 'answered' && item?.kind !== 'encoded') return undefined
  const text = item.kind === 'answered' ? item.json : fromUtf8(joinParts(item.parts))
  return (JSON.parse(text) as { readonly result?: unknown }).result ?? undefined
}
