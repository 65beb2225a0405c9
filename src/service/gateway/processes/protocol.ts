/** The calls between a gateway's primary and its workers. Both run the same release, so they are not versioned. */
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

/** See `WorkerDeps`. */
export interface Choices {
  readonly chain?: Identity
  readonly pendingMaster?: string
}

/** The settings that can change while the gateway runs. Only the primary reads their sources. */
export interface LiveSettings extends Choices {
  readonly members?: Members
  readonly keys?: ApiKeys
  readonly certificate?: ServerCertificate
}

export interface WorkerReport {
  readonly status: GatewayStatus
  readonly isReady: boolean
  readonly peers: readonly PeerStatus[]
  readonly connections: number
  readonly slots: SlotDemand
  readonly spending: readonly Spending[]
  readonly usage: ReadonlyMap<string, Usage>
  readonly consumers: readonly NodeConsumer[]
}

export interface PrimaryMethods {
  setup(): WorkerSetup
  /** Sends the current settings and transactions before the reply, and all their changes after it. */
  subscribe(): void
  started(): void
  failed(fault: { readonly code: string; readonly message: string }): void
  /** The worker was signalled. Returns true if it should drain by itself, and gets no more connections. */
  retire(): boolean

  /** The first chain that is proposed stays, and the last master. */
  propose(choices: Choices): void
  listGroup(prefix: string): ReturnType<GroupStore['list']>
  writeGroup(write: Parameters<GroupStore['write']>): ReturnType<GroupStore['write']>
  claim(claim: Spending & Claim): ClaimReply
  spend(spending: Spending): void
  /** Sends the change to all workers before the reply. Without a change, it is only a round trip. */
  track(change: TrackerChange | undefined): void
  relay(sent: { readonly to: number; readonly message: FilterMessage }): Promise<FilterReply | undefined>
  audit(lines: readonly string[]): void

  metrics(): Promise<string>
  totals(): Promise<Totals>
  clusterReports(): Promise<string>
  usage(): Promise<Record<string, Usage>>
}

export interface WorkerMethods {
  accept(port: PortKind, socket: Socket): void
  /** A socket of the internal port, from a gateway of the group. `head` is what the primary has read from it. */
  acceptPeer(head: Uint8Array, socket: Socket): void
  update(settings: LiveSettings): void
  track(changes: readonly TrackerChange[]): void
  filter(received: { readonly from: number; readonly message: FilterMessage }): Promise<FilterReply>

  /** Also serves as the heartbeat. */
  report(known: { readonly totals: Totals | undefined; readonly slots: SlotGrants }): WorkerReport
  metrics(): MetricsSnapshot
  usageSamples(): UsageCounts

  failReadiness(): void
  closeListeners(grace: Parameters<HttpListener['close']>[0]): Promise<void>
  answerWaiting(): Promise<void>
  stop(): void
}
