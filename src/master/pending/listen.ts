/**
 * Subscribes to an execution client's pending transactions. It uses a dedicated connection, so that a flood
 * of transactions delays neither heads nor calls. For an HTTP client without WebSocket subscriptions it polls
 * a filter instead.
 */
import type { Hex } from '#lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import { withoutSecrets } from '#lib/shown-url.ts'
import { orAborted } from '#lib/abort.ts'
import { createCalls, notificationIn } from '#master/client/calls.ts'
import {
  type ClientCollaborators,
  type ClientOptions,
  type ExecutionClient,
  keepConnected,
} from '#master/client/client.ts'
import * as limits from '#master/client-limits.ts'

/** Polling interval for pending transactions if the client has no WebSocket. */
const POLL_MS = 250
const HASH = /^0x[0-9a-f]{64}$/

export interface PendingEvents {
  /** Called when the subscription starts, and again after each reconnect. */
  readonly begun: () => void
  readonly announced: (hash: Hex) => void
}

/** Listens for pending transactions until the signal is aborted. */
export type ListenPending = (events: PendingEvents, signal: AbortSignal) => Promise<void>

export interface ListenParts extends Pick<ClientCollaborators, 'clock' | 'random' | 'webSocket' | 'log'> {
  /** Used to poll the filter if the client's URL is http://. */
  readonly client: Pick<ExecutionClient, 'call'>
}

/**
 * Creates a listener for the hashes of pending transactions. It reconnects with backoff, and logs a failure
 * only when its reason changes.
 */
export function createPendingListener(options: ClientOptions, parts: ListenParts): ListenPending {
  const isHttp = /^https?:/.test(options.url)
  const url = options.headsUrl ?? options.url.replace(/^http/, 'ws')
  let told = ''
  const onLost = (reason: string): void => {
    if (reason !== told)
      parts.log.warn('cannot subscribe to pending transactions of execution client; retrying', { reason })
    told = reason
  }
  return (events, signal) => {
    const connect = async (): Promise<void> => {
      try {
        await subscribe(url, { ...parts, timeoutMs: options.timeoutMs }, events, signal)
      } catch (thrown) {
        if (!isHttp || faultCode(thrown) === undefined || signal.aborted) throw thrown
        await poll(parts, events, signal)
      }
    }
    return keepConnected(connect, onLost, parts, signal)
  }
}

/**
 * Subscribes to `newPendingTransactions` and runs until the connection ends.
 *
 * @throws Fault net/unreachable, master/client-lost, master/no-pending
 */
async function subscribe(
  url: string,
  { webSocket, clock, timeoutMs }: ListenParts & { readonly timeoutMs: number },
  events: PendingEvents,
  signal: AbortSignal,
): Promise<void> {
  const shown = withoutSecrets(url)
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
    const calls = createCalls(timeoutMs, clock, async (text) => connection.send(text))
    connection.onMessage((text) => {
      const hash = announcedIn(text)
      if (hash === undefined) calls.receive(text)
      else events.announced(hash)
    })
    const asked = calls.ask('eth_subscribe', ['newPendingTransactions'])
    const subscribed = await orAborted(Promise.race([ended, asked]), signal)
    if (subscribed !== undefined && 'error' in subscribed)
      throw new Fault(
        'master/no-pending',
        `cannot subscribe to newPendingTransactions at ${shown}: ${subscribed.error.message}`,
      )
    events.begun()
    await orAborted(ended, signal)
  } finally {
    connection.close()
  }
}

/** Returns the transaction hash in a notification, or undefined for any other message. */
function announcedIn(text: string): Hex | undefined {
  const result = notificationIn(text)?.result
  return isHash(result) ? result : undefined
}

/**
 * Polls a pending transaction filter until a call fails or the signal is aborted.
 *
 * @throws the errors of ExecutionClient.call
 */
async function poll(
  { client, clock }: ListenParts,
  events: PendingEvents,
  signal: AbortSignal,
): Promise<void> {
  const filter = await client.call('eth_newPendingTransactionFilter', [])
  events.begun()
  while (!signal.aborted) {
    const hashes = await client.call('eth_getFilterChanges', [filter])
    if (Array.isArray(hashes)) for (const hash of hashes) if (isHash(hash)) events.announced(hash)
    await clock.sleep(POLL_MS, signal).catch(() => {}) // aborted: the loop ends
  }
  await client.call('eth_uninstallFilter', [filter])
}

function isHash(value: unknown): value is Hex {
  return typeof value === 'string' && HASH.test(value)
}
