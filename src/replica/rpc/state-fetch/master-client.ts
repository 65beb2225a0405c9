/**
 * A replica's client for querying execution clients through the masters, used to read data that predates the
 * feed. It connects on the first request, and fails over to the next master if the connection is lost or
 * returns no response. A failed request is not retried, since a later call requests the data again.
 */
import { utf8 } from '#lib/bytes.ts'
import type { BufferPool } from '#lib/buffer-pool.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { type Link, openLink } from '#link/client.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Transport } from '#io/net/transport.ts'
import type { Random } from '#io/random.ts'
import { responseText } from '#link/codec/response.ts'
import type { ExecutionClientRpc } from './state-fetcher.ts'

/** Timeout of one fetch of missing state. */
const DEADLINE_MS = 5_000

export interface MasterClientDeps {
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
  readonly chunks: BufferPool
  readonly log: Logger
  /** Aborted when the replica shuts down. */
  readonly signal: AbortSignal
}

/**
 * Creates a function that sends a JSON-RPC call through one of `options.masters`. It resolves to the call's
 * result, or to undefined if the call fails or no master responds.
 */
export function createMasterClient(
  options: {
    readonly name: string
    readonly masters: readonly string[]
    readonly secret: string | undefined
  },
  deps: MasterClientDeps,
): ExecutionClientRpc {
  let currentLink: Promise<Link | undefined> | undefined
  let turn = 0
  const reported = new Set<string>()

  const forget = (close: () => void): void => {
    deps.signal.removeEventListener('abort', close)
    currentLink = undefined
  }
  const open = async (): Promise<Link | undefined> => {
    const address = options.masters[turn++ % options.masters.length]
    if (address === undefined || deps.signal.aborted) return undefined
    let close = (): void => {}
    try {
      const connection = await deps.transport.connect(address, { timeoutMs: DEADLINE_MS })
      close = () => connection.close()
      deps.signal.addEventListener('abort', close)
      if (deps.signal.aborted) close()
      const { name, secret } = options
      const link = await openLink(
        connection,
        { address, group: address, name, secret },
        { ...deps, onOpen: () => {}, onStatus: () => {}, onFeedEnd: () => {} },
      )
      void link.ended.then(() => forget(close))
      return link
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      // A rejected handshake is a configuration error, which no retry will fix.
      const level = error.code.startsWith('handshake/') && !reported.has(address) ? 'warn' : 'debug'
      if (level === 'warn') reported.add(address)
      deps.log[level]('cannot connect to master to fetch missing state', {
        address,
        reason: messageOf(error),
      })
      forget(close)
      return undefined
    }
  }
  return async (method, params) => {
    const link = await (currentLink ??= open())
    if (link === undefined) return undefined
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
    const outcome = await link.request({ body, deadlineMs: DEADLINE_MS }, { signal: deps.signal })
    const text = outcome.kind === 'response' ? responseText(outcome.response) : undefined
    // This master's client is down or slow. The next master's client may be healthy.
    if (text === undefined && options.masters.length > 1) link.close()
    return text === undefined ? undefined : (JSON.parse(text) as { readonly result?: unknown }).result
  }
}
