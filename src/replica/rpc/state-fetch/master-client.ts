/**
 * A replica's link client for querying nodes through the masters, used to read data that predates the
 * feed. It connects to a master when it first needs it, and prefers the one that last had a result. If a
 * master does not respond, or its node lacks the method or the data, the request goes to the next one. While
 * the preferred master has a high round-trip time, those of the other masters are measured now and then, and
 * a nearer master replaces it.
 *
 * A master or node that has stopped responding is *silent*. A fetch waits out a short silence. Its timeout
 * counts from the start of the silence, so fetches fail quickly during a long one.
 *
 * A *heavy* call is one that can take enough time or memory to bring a node down, such as a trace. If a node
 * may already have run one, it is not sent to another node (P11 in docs/internals/promises.md).
 */
import { LRUCache } from 'lru-cache'
import { utf8 } from '#base/lib/bytes.ts'
import type { BufferPool } from '#base/lib/buffer-pool.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { type Link, openLink, type Status } from '#cluster/link/client.ts'
import type { Logger } from '#base/io/logger.ts'
import type { DialDeps } from '#cluster/net/dial.ts'
import type { MasterStatus } from '#cluster/link/codec/master-status.ts'
import { measureMaster } from '#cluster/link/measure.ts'
import { distanceMs, isFarther, SAME_DISTANCE_MS } from '#cluster/net/distance.ts'
import { parseResponse } from '#cluster/link/streaming/parse-response.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { type ClientResponse, NodeResponses } from './node-responses.ts'
import type { ExecutionClientRpc } from './state-fetcher.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { isHeavy } from '#ethereum/rpc/node-load/workload.ts'
import type { MemoryCheck } from '#base/io/memory-guard.ts'

/** Timeout of one fetch of missing state. */
const DEADLINE_MS = 5_000
/** The timeout of a fetch that has the node trace a whole block. */
const BLOCK_TRACE_DEADLINE_MS = replicaRpcLimits.traceStateFetchTimeoutMs.value
/** Delay before the masters are asked again, if the node of one has stalled. */
const STALL_RETRY_MS = 250
/** How long a fetch still waits for a connection to a master that has long been silent, in case it is back. */
const REDIAL_WAIT_MS = 500
/** The shortest interval between two searches for a nearer master. */
const MEASURE_EVERY_MS = 60_000
/** The limit on the remembered statuses of masters. No cluster has this many masters. */
const STATUSES_MAX = 256

export interface MasterClientDeps extends DialDeps {
  readonly chunks: BufferPool
  readonly log: Logger
  readonly hasFreeMemory?: MemoryCheck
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
    /** Lets the masters cache the results about blocks that they know to be finalized. */
    readonly usesCache?: boolean
  },
  deps: MasterClientDeps,
): ExecutionClientRpc {
  /** The open and opening links, by address. */
  const links = new Map<string, Promise<Link | undefined>>()
  /** The index of the master that is tried first. */
  let preferred = 0
  let inFlight = 0
  /** The masters whose rejection of the handshake has been logged as a warning. */
  const reported = new Set<string>()
  /** The time of the last search for a nearer master. */
  let measuredMs = Number.NEGATIVE_INFINITY
  /** When each master or its node was first found silent. The master's next healthy status removes the entry. */
  const silentSinceMs = new Map<string, number>()

  /** The last status of each master. It is kept after the link has closed. */
  const statuses = new LRUCache<string, MasterStatus>({ max: STATUSES_MAX })

  /**
   * Closes the links that are not needed while no request is in flight. It keeps the link to the preferred
   * master, and the links to silent masters, over which their recovery will be reported.
   */
  const closeSpareLinks = (): void => {
    if (inFlight > 0) return

    for (const [address, opened] of links) {
      if (address === options.masters[preferred]) continue
      if (silentSinceMs.has(address) && options.masters.includes(address)) continue

      silentSinceMs.delete(address)
      links.delete(address)
      void opened.then((link) => link?.close())
    }
  }

  const endSilence = (address: string): void => {
    if (silentSinceMs.delete(address)) closeSpareLinks()
  }

  const markSilent = (address: string, sinceMs = deps.clock.nowMs()): void => {
    if (!silentSinceMs.has(address)) silentSinceMs.set(address, sinceMs)
  }

  /** Returns how long a master or its node has been silent, or 0 if it is not. */
  const silentMs = (address: string): number =>
    Math.max(0, deps.clock.nowMs() - (silentSinceMs.get(address) ?? Infinity))

  const onStatus = ({ address, member }: Link, status: Status): void => {
    if (status.kind === 'masterStatus' && !member.isDevNode) statuses.set(address, status)
    if (status.kind === 'masterStatus' && status.client.state === 'silent') markSilent(address)
    else endSilence(address)
  }

  /**
   * Logs a failed connection. A master's first rejection of the handshake is a warning, because it is a
   * configuration error that no retry will fix.
   */
  const logConnectFailure = (address: string, error: Fault): void => {
    const isFirstRejection = error.code.startsWith('handshake/') && !reported.has(address)
    if (isFirstRejection) reported.add(address)
    for (const former of reported) if (!options.masters.includes(former)) reported.delete(former)

    deps.log[isFirstRejection ? 'warn' : 'debug']('cannot connect to master to fetch missing state', {
      address,
      reason: messageOf(error),
    })
  }

  /** Connects to a master. Resolves to undefined if that fails. `onEnded` is called on failure, or when the link ends. */
  const open = async (address: string, onEnded: () => void): Promise<Link | undefined> => {
    const startMs = deps.clock.nowMs()
    try {
      const { name, secret } = options
      const link = await openLink(
        { address, peerRole: 'master', name, secret },
        { ...deps, onOpen: () => endSilence(address), onStatus, onFeedEnd: () => {} },
        deps.signal,
      )
      void link.ended.then(onEnded)
      return link
    } catch (error) {
      if (!(error instanceof Fault)) throw error

      // Treat a slow failure as silence, so that later fetches do not wait as long for this master.
      if (deps.clock.nowMs() - startMs > REDIAL_WAIT_MS) markSilent(address, startMs)
      logConnectFailure(address, error)
      onEnded()
      return undefined
    }
  }

  /**
   * Sends a call to one master. Resolves to `lost` if the call was sent but got no response, so that the node may have run
   * it, and to undefined if it failed in any other way. `onStalled` is called if the master reports that its node is stalled.
   */
  const send = async (
    address: string,
    call: {
      readonly body: Uint8Array
      readonly deadlineMs: number
      readonly callerKey: CallerKey
      /** The minimum time to wait for the response once the call has been sent. */
      readonly awaitedMs: number
      readonly responseBytesMax: number
    },
    onStalled: () => void,
  ): Promise<ClientResponse | 'lost' | undefined> => {
    // Reuse the master's link, or open one. Forget the link when it ends, unless a newer one has replaced it.
    const forgetLink = (): void => {
      if (links.get(address) === opening) links.delete(address)
    }
    const opening: Promise<Link | undefined> = links.get(address) ?? open(address, forgetLink)
    links.set(address, opening)

    // Wait for the connection. For a silent master, wait only for what is left of the timeout.
    const link = await new Promise<Link | undefined>((resolve, reject) => {
      const waitMs = Math.max(REDIAL_WAIT_MS, call.deadlineMs - silentMs(address))
      const timer = silentSinceMs.has(address)
        ? deps.clock.after(waitMs, () => resolve(undefined))
        : undefined
      void opening.then(resolve, reject).finally(() => timer?.cancel())
    })

    // Send the call. If the link is silent, deduct that time from the timeout, and send nothing if none is
    // left.
    const deadlineMs = call.deadlineMs - (link?.silentMs?.() ?? 0)
    const outcome =
      deadlineMs > 0
        ? await link?.request(
            { body: call.body, deadlineMs: Math.max(deadlineMs, call.awaitedMs) },
            { signal: deps.signal, callerKey: call.callerKey },
          )
        : undefined
    if (link?.silentMs?.()) markSilent(address, deps.clock.nowMs() - link.silentMs())

    const [item] = outcome?.kind === 'response' ? outcome.response.items : []
    if (item?.kind === 'retry' && item.cause === 'stalled') onStalled()

    const isMasterLost = outcome?.kind === 'lost' || outcome?.kind === 'late' || outcome?.kind === 'silent'
    const isNodeLost = item?.kind === 'retry' && item.cause === 'lost'
    if (isMasterLost || isNodeLost) return 'lost'
    if (outcome?.kind !== 'response') return undefined

    const limits = { responseBytesMax: call.responseBytesMax, hasFreeMemory: deps.hasFreeMemory }
    return (await parseResponse(outcome.response, limits)) as ClientResponse | undefined
  }

  /** If the preferred master is far away, measures the round-trip times of the others, and prefers the nearest. */
  const preferNearer = async (): Promise<void> => {
    const { masters, name, secret } = options
    const current = masters[preferred] as string
    let nearest = (await links.get(current))?.roundTrip
    if (distanceMs(nearest) <= SAME_DISTANCE_MS || deps.clock.nowMs() < measuredMs + MEASURE_EVERY_MS) return
    measuredMs = deps.clock.nowMs()

    const measure = async (address: string, index: number): Promise<void> => {
      const other =
        address === current ? undefined : await measureMaster({ address, name, secret }, deps, deps.signal)
      if (isFarther(nearest, other)) {
        nearest = other
        preferred = index
      }
    }
    await Promise.all(masters.map(measure))
  }

  /**
   * Tries the masters in order, starting with the preferred one, until one has a response that no other node
   * can improve on. While a node has stalled for less than the timeout, the masters are tried again. A heavy
   * call ends at the first master that may have run it without responding.
   */
  const request: ExecutionClientRpc = async (method, params, caller = {}) => {
    const { callerKey, onUnavailable, onLost, hasLostNode, traceFormat, cause = 'fetch' } = caller
    const heavy = isHeavy({ method, params })

    const responseBytesMax = responseBytesMaxOf(method)

    // `finalized` is the highest block about which the master may cache a result. The master also requires that
    // the feed and its node have finalized the block, so the largest number leaves the decision to it.
    const finalized = options.usesCache ? Number.MAX_SAFE_INTEGER : undefined
    const body = utf8(
      JSON.stringify({ jsonrpc: '2.0', id: 1, method, params, finalized, traceFormat, cause }),
    )

    const { masters } = options
    const deadlineMs = method.startsWith('debug_traceBlock') ? BLOCK_TRACE_DEADLINE_MS : DEADLINE_MS
    const first = preferred
    const untilMs = deps.clock.nowMs() + deadlineMs
    const responses = new NodeResponses(needOf({ method, params }), (address) => statuses.get(address))

    /** The number of passes to make over all masters. Each stall can add one. */
    let passes = 1
    for (let attempt = 0; attempt < passes * masters.length && !deps.signal.aborted; attempt++) {
      const index = (first + attempt) % masters.length
      const beginsAnotherPass = attempt > 0 && index === first
      if (beginsAnotherPass) await deps.clock.sleep(STALL_RETRY_MS)
      const address = masters[index] as string

      // If the master's node has only just stalled, make another pass after this one, in case it recovers.
      const onStalled = (): void => {
        markSilent(address)
        const currentPass = 1 + Math.floor(attempt / masters.length)
        if (silentMs(address) < deadlineMs) passes = currentPass + 1
      }

      // Send no heavy call once another one for the same request has got no response.
      if (heavy && hasLostNode?.()) break

      // Wait for a heavy call until the caller's deadline, because it cannot be repeated on another node.
      const awaitedMs =
        heavy && Number.isFinite(caller.untilMs) ? Number(caller.untilMs) - deps.clock.nowMs() : 0
      const outcome = await send(
        address,
        { body, deadlineMs, callerKey, awaitedMs, responseBytesMax },
        onStalled,
      )

      if (outcome === undefined || outcome === 'lost') {
        // The master has not responded, so later calls begin with the next one.
        if (preferred === index) preferred = (index + 1) % masters.length
      } else if (responses.add(address, outcome)) {
        // The response is final, so later calls begin with this master.
        if (index !== first) preferred = index
        void preferNearer()
        return outcome.result
      }

      if (outcome === 'lost' && heavy) {
        onLost?.()
        break
      }
      if (deps.clock.nowMs() >= untilMs) break
    }

    // No response was final, so use the best one, unless a master that has not responded may have a better one.
    const end = responses.conclude(masters)
    if (end !== 'unavailable') return end.result
    onUnavailable?.()
    return undefined
  }

  return async (...call) => {
    inFlight++
    try {
      return await request(...call)
    } finally {
      inFlight--
      closeSpareLinks()
    }
  }
}

/**
 * Returns the size limit of a method's response. It is higher for `debug_` methods, because witnesses and
 * prestates consist of long strings, which take less memory than objects once they are parsed.
 */
function responseBytesMaxOf(method: string): number {
  return replicaRpcLimits.fetchedResponseBytesMax.value / (method.startsWith('debug_') ? 1 : 3)
}
