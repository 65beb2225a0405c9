/**
 * The calls within a gateway with `--processes`: between its *primary*, the main process that accepts
 * connections and holds the shared state, and its *workers*, the child processes that serve requests. Both
 * run the same release, so the calls are not versioned.
 */
import type { Socket } from 'node:net'
import type { GatewayValues } from '#service/options/roles/gateway.ts'
import type { ProcessPort } from '#service/runtime/ports/port.ts'
import type { ApiKeys } from '#cluster/control/client/api-keys.ts'
import type { Claim, ClaimReply, Spending } from '#gateway/auth/shared-limits.ts'
import type { Usage } from '#gateway/rate-limit/usage.ts'
import type { FilterMessage, FilterReply } from '#gateway/filters/shared-filters.ts'
import type { GroupStore } from '#gateway/group/store.ts'
import type { Identity } from '#gateway/routing/links.ts'
import type { SlotDemand, SlotGrants } from '#gateway/routing/shared-slots.ts'
import type { UsageCounts } from '#gateway/routing/usage-sampler.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import type { Totals } from '#gateway/status/totals.ts'
import type { TrackerChange } from '#gateway/transactions/tracker.ts'
import type { HttpListener, ServerCertificate } from '#base/io/net/http.ts'
import type { PortKind } from '#base/io/net/ports.ts'
import type { Members } from '#cluster/link/directory.ts'
import type { NodeConsumer } from '#cluster/link/node-consumers.ts'
import type { PeerStatus } from '#cluster/net/peers.ts'
import type { MetricsSnapshot } from '#base/telemetry/metrics/meter-registry.ts'

/** What a worker receives once, when it starts. */
export interface WorkerSetup {
  readonly index: number
  readonly values: GatewayValues
  readonly release: string
  /** Authenticates the connections between the workers if there is no control store. */
  readonly groupSecret: string
  readonly usesGossip: boolean
  /** The gateway's internal port. */
  readonly port: Pick<ProcessPort, 'address' | 'localAddress'>
}

/** The values on which all workers must agree. A worker proposes them, and the primary decides. */
export interface Choices {
  /** The chain and cluster of the first member that connected to any worker. */
  readonly chain?: Identity
  /** The address of the master that serves reads of `pending`. */
  readonly pendingMaster?: string
}

/** The settings that can change while the gateway runs. Only the primary reads their sources. */
export interface LiveSettings extends Choices {
  readonly members?: Members
  readonly keys?: ApiKeys
  readonly certificate?: ServerCertificate
}

/** A worker's reply to each heartbeat, the primary's periodic call of `report`. */
export interface WorkerReport {
  readonly status: GatewayStatus
  readonly isReady: boolean
  readonly peers: readonly PeerStatus[]
  readonly connections: number
  /** The worker's demand for a share of the gateway's limit on requests in flight. */
  readonly slots: SlotDemand
  readonly spending: readonly Spending[]
  readonly usage: ReadonlyMap<string, Usage>
  /** The contracts, functions and API keys whose calls have needed a node. */
  readonly consumers: readonly NodeConsumer[]
}

/** The methods that the primary serves to each worker. */
export interface PrimaryMethods {
  setup(): WorkerSetup
  /**
   * Subscribes the worker to the settings, and to the tracked transactions, which are those that callers have
   * sent through this gateway. The current ones arrive before the reply, and each change after it.
   */
  subscribe(): void
  /** Reports that the worker is able to serve connections. */
  started(): void
  /** Reports the Fault with which the worker is about to exit. */
  failed(fault: { readonly code: string; readonly message: string }): void
  /**
   * Asks whether a worker that has received a signal should drain and exit. If so, it gets no more
   * connections. Returns false if the whole gateway is draining already.
   */
  retire(): boolean

  /**
   * Proposes a value for all workers. The primary keeps the first `chain` that any worker proposes, and the
   * latest `pendingMaster`.
   */
  propose(choices: Choices): void
  /** Reads the store of the workers' gateway group, which the primary holds if there is no control store. */
  listGroup(prefix: string): ReturnType<GroupStore['list']>
  writeGroup(write: Parameters<GroupStore['write']>): ReturnType<GroupStore['write']>
  /** Asks whether the limits of an API key allow a request or a new WebSocket. */
  claim(claim: Spending & Claim): ClaimReply
  /** Reports what the worker has used of an API key's limits. */
  spend(spending: Spending): void
  /**
   * Applies a change to the tracked transactions, and sends it to all workers before the reply. Without a
   * change, the call only waits until the earlier changes have arrived.
   */
  track(change: TrackerChange | undefined): void
  /**
   * Relays a call for a polling filter to the worker that owns the filter, whose index is `to`. Returns
   * undefined if that worker is unavailable.
   */
  relay(sent: { readonly to: number; readonly message: FilterMessage }): Promise<FilterReply | undefined>
  audit(lines: readonly string[]): void

  // These return data on the whole gateway, for the worker that serves `/metrics`, `/status` or `/keys`.
  metrics(): Promise<string>
  totals(): Promise<Totals>
  clusterReports(): Promise<string>
  usage(): Promise<Record<string, Usage>>
}

/** The methods that a worker serves to its primary. */
export interface WorkerMethods {
  /** Takes over a caller's connection. */
  accept(port: PortKind, socket: Socket): void
  /**
   * Takes over a connection to the internal port, from a gateway of the group. `head` holds the bytes that
   * the primary has already read from it.
   */
  acceptPeer(head: Uint8Array, socket: Socket): void
  update(settings: LiveSettings): void
  track(changes: readonly TrackerChange[]): void
  filter(received: { readonly from: number; readonly message: FilterMessage }): Promise<FilterReply>

  /**
   * Returns the worker's report, and so serves as the heartbeat. It also tells the worker the traffic totals
   * of all workers, and its slots: how many requests it may have in flight, out of the gateway's limit.
   */
  report(known: { readonly totals: Totals | undefined; readonly slots: SlotGrants }): WorkerReport
  metrics(): MetricsSnapshot
  usageSamples(): UsageCounts

  // These are the steps of a shutdown, in order (see `drain.ts`).
  failReadiness(): void
  closeListeners(grace: Parameters<HttpListener['close']>[0]): Promise<void>
  answerWaiting(): Promise<void>
  stop(): void
}
