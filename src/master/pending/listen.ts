/**
 * Hears the pending transactions of one execution client, over a connection of its own: a flood of them delays neither heads nor calls.
 * A client at http:// that has no subscription over WebSocket is asked with a filter again and again.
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
  /** From now on the client's announcements are heard; called again after a loss. */
  readonly begun: () => void
  readonly announced: (hash: Hex) => void
}

/** Lasts until the signal is aborted. */
export type ListenPending = (events: PendingEvents, signal: AbortSignal) => Promise<void>

export interface ListenParts extends Pick<ClientCollaborators, 'clock' | 'random' | 'webSocket' | 'log'> {
  /** Reached over HTTP if its address is http://. */
  readonly client: Pick<ExecutionClient, 'call'>
}

export function createPendingListener(options: ClientOptions, parts: ListenParts): ListenPending {
  const isHttp = /^https?:/.test(options.url)
  const url = options.headsUrl ?? options.url.replace(/^http/, 'ws')
  let told = ''
  const onLost = (reason: string): void => {
    if (reason !== told)
      parts.log.warn('the execution client tells no pending transactions: it is asked again', { reason })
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

/** Lasts as long as the connection. @throws Fault net/unreachable, master/client-lost, master/no-pending */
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
      fail(new Fault('master/client-lost', `the connection to ${shown} is lost: ${messageOf(cause)}`)),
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
        `${shown} tells no pending transactions: ${subscribed.error.message}`,
      )
    events.begun()
    await orAborted(ended, signal)
  } finally {
    connection.close()
  }
}

/** Undefined for the answer to a call. */
function announcedIn(text: string): Hex | undefined {
  const result = notificationIn(text)?.result
  return isHash(result) ? result : undefined
}

/** Lasts until a call fails. @throws Fault as a call of the client */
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
