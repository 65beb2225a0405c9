/**
 * Subscribes to a node's pending transactions. It uses a dedicated connection, so that a flood of
 * transactions delays neither heads nor calls. If the node is reached over HTTP and has no WebSocket
 * subscriptions, it polls a filter instead. A node that cannot report full transactions is asked for hashes.
 */
import { Backoff } from '#base/lib/backoff.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { redactUrl } from '#base/lib/url-format.ts'
import { orAborted } from '#base/lib/abort.ts'
import type { PendingForm } from '#cluster/link/codec/master-status.ts'
import { toGethResult } from '#ethereum/rpc/dialect/client-results.ts'
import { createCallTracker, parseNotification } from '#master/client/calls.ts'
import { type ExecutionClientDeps, type ClientOptions, type ExecutionClient } from '#master/client/client.ts'
import { redial } from '#cluster/net/redial.ts'
import * as limits from '#master/client-limits.ts'

/** Polling interval for pending transactions if the node has no WebSocket. */
const POLL_MS = 250
/**
 * Delays between attempts while the node refuses to report pending transactions, in addition to those of
 * `redial`.
 */
const REFUSED = { minMs: 1_000, maxMs: 60_000 }
const HASH = /^0x[0-9a-f]{64}$/

export interface PendingEvents {
  readonly form: PendingForm
  /** Called when the subscription starts, and again after each reconnect. */
  readonly onSubscribed: () => void
  /** @param json the full transaction, if the node has sent it */
  readonly onTransaction: (hash: Hex, json?: string) => void
}

/** Listens for pending transactions until the signal is aborted. */
export type ListenPending = (events: PendingEvents, signal: AbortSignal) => Promise<void>

export interface ListenDeps extends Pick<ExecutionClientDeps, 'clock' | 'random' | 'webSocket' | 'log'> {
  /** Used to poll the filter if the node's URL is http://. */
  readonly client: Pick<ExecutionClient, 'call'>
}

/**
 * Creates a listener for pending transactions. It reconnects with backoff, and logs a failure
 * only when its reason changes.
 */
export function createPendingListener(options: ClientOptions, deps: ListenDeps): ListenPending {
  const isHttp = /^https?:/.test(options.url)
  const url = options.url.replace(/^http/, 'ws')

  let lastReason = ''
  const onLost = (reason: string): void => {
    if (reason !== lastReason)
      deps.log.warn('cannot subscribe to pending transactions of node; retrying', { reason })
    lastReason = reason
  }

  return (events, signal) => {
    const backoff = new Backoff(REFUSED)

    const listen = async (): Promise<void> => {
      try {
        await subscribe(url, { ...deps, timeoutMs: options.timeoutMs }, events, signal)
      } catch (error) {
        if (!isHttp || faultCode(error) === undefined || signal.aborted) throw error
        await poll(deps, events, signal)
      }
    }

    const connect = (): Promise<void> =>
      listen().catch(async (error: unknown) => {
        const code = faultCode(error)
        if (code === 'master/no-pending' || code === 'master/client-error' || code === 'master/client-busy') {
          onLost(messageOf(error))
          await deps.clock.sleep(backoff.nextMs(), signal)
        } else {
          backoff.reset()
        }
        throw error
      })

    return redial(connect, { ...deps, onFailure: ({ message }) => onLost(message) }, signal)
  }
}

/**
 * Subscribes to `newPendingTransactions` and runs until the connection ends.
 *
 * @throws Fault net/unreachable, master/client-lost, master/no-pending
 */
async function subscribe(
  url: string,
  { webSocket, clock, timeoutMs }: ListenDeps & { readonly timeoutMs: number },
  events: PendingEvents,
  signal: AbortSignal,
): Promise<void> {
  const shown = redactUrl(url)
  const connection = await webSocket.connect(url, {
    timeoutMs: limits.CONNECT_TIMEOUT_MS,
    messageBytesMax: limits.RESPONSE_BYTES_MAX,
  })
  const { promise: ended, reject: fail } = Promise.withResolvers<never>()

  try {
    if (signal.aborted) return

    connection.onLost((cause) =>
      fail(new Fault('master/client-lost', `lost connection to ${shown}: ${messageOf(cause)}`)),
    )
    const calls = createCallTracker({ timeoutMs }, clock, async (text) => connection.send(text))
    connection.onMessage((text) => {
      if (!report(parseNotification(text, Infinity)?.result, events)) calls.receive(text)
    })

    // Ask for full transactions if they are wanted, and fall back to hashes.
    const request = (...params: unknown[]) =>
      orAborted(Promise.race([ended, calls.request('eth_subscribe', params)]), signal)
    const full = events.form === 'full' ? await request('newPendingTransactions', true) : undefined
    const subscribed = full !== undefined && 'result' in full ? full : await request('newPendingTransactions')
    if (subscribed !== undefined && 'error' in subscribed)
      throw new Fault(
        'master/no-pending',
        `cannot subscribe to newPendingTransactions at ${shown}: ${subscribed.error.message}`,
      )

    events.onSubscribed()
    await orAborted(ended, signal)
  } finally {
    connection.close()
  }
}

/** Reports a transaction or its hash. Returns false for any other value. */
function report(announced: unknown, { onTransaction }: PendingEvents): boolean {
  const hash = (announced as { readonly hash?: unknown } | null | undefined)?.hash
  if (isHash(announced)) {
    onTransaction(announced)
    return true
  }

  if (!isHash(hash)) return false
  onTransaction(hash, JSON.stringify(toGethResult('eth_getTransactionByHash', announced)))
  return true
}

/**
 * Polls a pending transaction filter until a call fails or the signal is aborted.
 *
 * @throws the errors of ExecutionClient.call
 */
async function poll(
  { client, clock }: ListenDeps,
  events: PendingEvents,
  signal: AbortSignal,
): Promise<void> {
  const install = (...params: unknown[]) => client.call('eth_newPendingTransactionFilter', params)
  const fallBackToHashes = (error: unknown) => {
    if (faultCode(error) !== 'master/client-error') throw error
    return install()
  }
  const filter = await (events.form === 'hash' ? install() : install(true).catch(fallBackToHashes))

  events.onSubscribed()
  while (!signal.aborted) {
    const changes = await client.call('eth_getFilterChanges', [filter])
    if (Array.isArray(changes)) for (const announced of changes) report(announced, events)
    await clock.sleep(POLL_MS, signal).catch(() => {}) // aborted: the loop ends
  }

  await client.call('eth_uninstallFilter', [filter])
}

function isHash(value: unknown): value is Hex {
  return typeof value === 'string' && HASH.test(value)
}
