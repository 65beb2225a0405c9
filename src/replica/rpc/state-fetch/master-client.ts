/**
 * A replica's client for querying execution clients through the masters, used to read data that predates the
 * feed. It connects to a master when it first needs it, and stays with the one that last had a result. If a
 * master does not respond, or its client lacks the method or the data, the request goes to the next one.
 */
import { utf8 } from '#lib/bytes.ts'
import type { BufferPool } from '#lib/buffer-pool.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { type Link, openLink } from '#link/client.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Transport } from '#io/net/transport.ts'
import type { Random } from '#io/random.ts'
import { clientUnavailable } from '#link/codec/master-status.ts'
import { responseText } from '#link/codec/response.ts'
import { classifyError, isMissingData } from '#rpc/dialect/client-errors.ts'
import type { RpcError } from '#rpc/errors.ts'
import type { ExecutionClientRpc } from './state-fetcher.ts'

/** Timeout of one fetch of missing state. */
const DEADLINE_MS = 5_000
/** Delay before the masters are asked again, if the execution client of one has stalled. */
const STALL_RETRY_MS = 250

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
  const links = new Map<string, Promise<Link | undefined>>()
  let preferred = 0
  const reported = new Set<string>()

  const open = async (address: string, onEnded: () => void): Promise<Link | undefined> => {
    let close = (): void => {}
    const forget = (): void => {
      deps.signal.removeEventListener('abort', close)
      onEnded()
    }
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
      void link.ended.then(forget)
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
      forget()
      return undefined
    }
  }
  const send = async (
    address: string,
    body: Uint8Array,
    onStalled: () => void,
  ): Promise<ClientResponse | undefined> => {
    const opening: Promise<Link | undefined> =
      links.get(address) ?? open(address, () => links.get(address) === opening && links.delete(address))
    links.set(address, opening)
    const link = await opening
    const outcome = await link?.request({ body, deadlineMs: DEADLINE_MS }, { signal: deps.signal })
    // A master that still sends its status is only busy. Otherwise the connection may be dead.
    const silentMs = deps.clock.nowMs() - (link?.lastStatus()?.atMs ?? -Infinity)
    if (outcome?.kind === 'late' && silentMs > DEADLINE_MS / 2) link?.close()
    const [item] = outcome?.kind === 'response' ? outcome.response.items : []
    if (item?.kind === 'retry' && item.json.includes(clientUnavailable('silent'))) onStalled()
    const text = outcome?.kind === 'response' ? responseText(outcome.response) : undefined
    return text === undefined ? undefined : (JSON.parse(text) as ClientResponse)
  }
  const request: ExecutionClientRpc = async (method, params, onUnavailable) => {
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
    const { masters } = options
    const [first, untilMs] = [preferred, deps.clock.nowMs() + DEADLINE_MS]
    let hasResponse = false
    let rounds = 1
    for (let i = 0; i < rounds * masters.length && !deps.signal.aborted; i++) {
      const index = (first + i) % masters.length
      if (i > 0 && index === first) await deps.clock.sleep(STALL_RETRY_MS)
      const onStalled = (): void => void (rounds = 2 + Math.floor(i / masters.length))
      const response = await send(masters[index] as string, body, onStalled)
      const kind = response?.error && classifyError(response.error)
      if (response !== undefined && kind !== 'unsupported' && !isMissingData(kind)) {
        preferred = index
        return response.result
      }
      hasResponse ||= response !== undefined
      if (response === undefined && preferred === index) preferred = (index + 1) % masters.length
      if (deps.clock.nowMs() >= untilMs) break
    }
    if (!hasResponse) onUnavailable?.()
    return undefined
  }
  let inFlight = 0
  return async (...call) => {
    inFlight++
    try {
      return await request(...call)
    } finally {
      // An idle replica keeps only its link to the preferred master.
      if (--inFlight === 0)
        for (const [address, opened] of links) {
          if (address === options.masters[preferred]) continue
          links.delete(address)
          void opened.then((link) => link?.close())
        }
    }
  }
}

interface ClientResponse {
  readonly result?: unknown
  readonly error?: RpcError
}
