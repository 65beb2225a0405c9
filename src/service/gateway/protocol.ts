/** The calls between a gateway's main thread (`main-thread.ts`) and its workers (`rpc-role.ts`). */
import type { MessagePort } from 'node:worker_threads'
import type { ConnectionCount, ConnectionMethods } from '#service/serving/shared-ports.ts'
import type { ToMain, ToWorker } from '#gateway/threads/worker-messages.ts'
import type { GatewayValues } from '#service/options/roles/gateway.ts'
import type { ApiKeys } from '#cluster/control/client/api-keys.ts'
import type { Claim, ClaimReply, Spending } from '#gateway/auth/shared-limits.ts'
import type { Usage } from '#gateway/rate-limit/usage.ts'
import type { FilterMessage, FilterReply } from '#gateway/filters/shared-filters.ts'
import type { SlotDemand, SlotGrants } from '#gateway/routing/shared-slots.ts'
import type { UsageCounts } from '#gateway/routing/usage-sampler.ts'
import type { GatewayStatus } from '#gateway/status/status.ts'
import type { Totals } from '#gateway/status/totals.ts'
import type { TrackerChange } from '#gateway/transactions/tracker.ts'
import type { HttpListener, ServerCertificate } from '#base/io/net/http.ts'
import type { Members } from '#cluster/link/directory.ts'
import type { NodeConsumer } from '#cluster/link/node-consumers.ts'

/** What a worker receives once, when it starts. */
export interface WorkerSetup {
  readonly index: number
  /** The number of workers. */
  readonly count: number
  /** The gateway's options, with the bound ports. */
  readonly values: GatewayValues
  /** The main thread's cluster secret, so that a later worker has the same one even if its file has changed. */
  readonly secret: string | undefined
  readonly usesGossip: boolean
  readonly connections: ConnectionCount
  /** The shared memory in which the main thread publishes the head. */
  readonly headMemory: SharedArrayBuffer
  readonly meterPort: MessagePort
}

/** The settings that can change while the gateway runs. Only the main thread reads their sources. */
export interface LiveSettings {
  /** The address of the master that serves reads of `pending`. */
  readonly pendingMaster?: string
  readonly members?: Members
  readonly keys?: ApiKeys
  readonly certificate?: ServerCertificate
}

/** A worker's reply to each heartbeat, the main thread's periodic call of `report`. */
export interface WorkerReport {
  readonly status: GatewayStatus
  readonly isReady: boolean
  /** The worker's demand for a share of the gateway's limit on requests in flight. */
  readonly slots: SlotDemand
  readonly spending: readonly Spending[]
  readonly usage: ReadonlyMap<string, Usage>
  /** The contracts, functions and API keys whose calls have needed a node. */
  readonly consumers: readonly NodeConsumer[]
}

/** The methods that the main thread serves to each worker. */
export interface MainMethods {
  /**
   * Subscribes the worker to the settings, and to the tracked transactions, which are those that callers have
   * sent through this gateway. The current ones arrive before the reply, and each change after it.
   */
  subscribe(): void
  /** Starts the exchange of `head` messages in both directions. */
  attachHead(): void
  head(message: ToMain): void

  /** Proposes the master for reads of `pending`. All workers adopt the latest proposal. */
  proposePendingMaster(address: string): void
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

/** The methods that a worker serves to the main thread. */
export interface WorkerMethods extends ConnectionMethods {
  head(message: ToWorker): void
  update(settings: LiveSettings): void
  track(changes: readonly TrackerChange[]): void
  filter(received: { readonly from: number; readonly message: FilterMessage }): Promise<FilterReply>

  /**
   * Returns the worker's report, and so serves as the heartbeat. It also tells the worker the traffic totals
   * of all workers, and its slots: how many requests it may have in flight, out of the gateway's limit.
   */
  report(known: { readonly totals: Totals | undefined; readonly slots: SlotGrants }): WorkerReport
  usageSamples(): UsageCounts

  // These are the steps of a shutdown, in order (see `drain.ts`).
  failReadiness(): void
  closeListeners(grace: Parameters<HttpListener['close']>[0]): Promise<void>
  answerWaiting(): Promise<void>
}
