/**
 * Follows a cluster for the web page and the terminal view.
 *
 * The sources in `source/` watch the gateway, the members, the feed and the execution client. The view model
 * in `model/` merges their reports into one status document. No member depends on the dashboard, and the
 * dashboard keeps running when any member fails. While no page is open it scrapes no metrics, and collects the
 * members' reports less often.
 */
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { HttpClient } from '#io/net/http.ts'
import type { Transport } from '#io/net/transport.ts'
import type { WebSocketClient } from '#io/net/web-socket.ts'
import type { Random } from '#io/random.ts'
import { orAborted } from '#lib/abort.ts'
import type { Scope } from '#lib/scope.ts'
import type { ClusterStatus, DevCapabilities } from './contract.ts'
import type { MemberAddress } from './reports/member-report.ts'
import { ViewModel } from './model/view-model.ts'
import { type ChainClient, followClient } from './source/client.ts'
import { type FeedSource, followFeed } from './source/feed.ts'
import { followGateway } from './source/gateway.ts'
import { followMembers } from './source/links.ts'
import { followReports, type ReportSource } from './source/reports.ts'
import { scrapeMetrics, type MetricsSource } from './source/metrics-scraper.ts'

const SECOND_MS = 1_000
/** An unresponsive member triggers no update, so the verdict is also recomputed on a timer. */
const REFRESHES_PER_SECOND = 4

export interface ClusterSettings {
  readonly gatewayUrl: string
  /** Internal addresses of members. Without any, the gateway collects the reports. */
  readonly seeds: readonly string[]
  /** The members that the cluster file lists. */
  readonly expected: readonly MemberAddress[]
  readonly secret: string | undefined
  /** HTTP addresses of replicas and masters, by name. */
  readonly metrics: ReadonlyMap<string, string>
}

export interface ClusterDeps {
  readonly transport: Transport
  readonly http: HttpClient
  readonly webSocket: WebSocketClient
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Undefined if the feed is not followed. */
  readonly openLog: FeedSource['openLog'] | undefined
  /** Undefined if no execution client is followed. */
  readonly client: ChainClient | undefined
  readonly readClient: MetricsSource['readClient']
}

/** The consumers of the status document. */
export interface StatusSubscribers {
  /** Signals that the document has changed. */
  changed(): void
  isWatched(): boolean
  readonly capabilities: () => DevCapabilities | null
}

/**
 * Starts the sources that follow the cluster. They run until `scope` closes.
 *
 * @returns a function that builds the current status document
 */
export function followCluster(
  settings: ClusterSettings,
  deps: ClusterDeps,
  subscribers: StatusSubscribers,
  scope: Scope,
): () => ClusterStatus {
  const { clock, log, http, client, openLog } = deps
  const epochOffsetMs = clock.wallMs() - clock.nowMs()
  // Unix time that stays monotonic even if the wall clock is adjusted.
  const time = (): number => Math.round((epochOffsetMs + clock.nowMs()) * 10) / 10
  const model = new ViewModel(subscribers.capabilities, time(), settings.expected)
  const follow = followMembers(
    {
      ...deps,
      secret: settings.secret,
      onStatus: (address, status) => update(() => model.onMemberStatus(address, status, time())),
      onDevNode: () => model.onDevNode(),
      onLost: (address) => update(() => model.onMemberLost(address)),
    },
    scope,
  )
  let verdictTitle = ''
  let followedId: string | undefined

  function document() {
    if (client !== undefined) model.setClientConnected(client.connected())
    return model.document(time())
  }
  /** Records state changes and events, and notifies the subscribers if the verdict has changed. */
  function refreshVerdict(): void {
    const { title } = document().verdict
    if (title !== verdictTitle) subscribers.changed()
    verdictTitle = title
  }
  function update(apply: () => boolean | void): void {
    if (apply() !== false) subscribers.changed()
  }

  const firstReports = Promise.withResolvers<void>()
  const onReports: ReportSource['onReports'] = (reports, startedAt) => {
    if (reports !== undefined) update(() => model.onReports(reports, startedAt))
    firstReports.resolve()
  }
  scope.spawn('collect reports', (signal) =>
    followReports({ ...deps, ...settings, isWatched: subscribers.isWatched, time, onReports }, signal),
  )
  scope.spawn('follow the gateway', async (signal) => {
    // One gateway's status must not pass for that of the cluster.
    await orAborted(firstReports.promise, signal)
    await followGateway(
      settings.gatewayUrl,
      {
        ...deps,
        onStatus(report) {
          followedId = report.id
          follow([...report.masters, ...report.replicas].map(({ address }) => address))
          update(() => model.onGatewayStatus(report, time()))
        },
        onLost: () => update(() => model.onGatewayLost()),
      },
      signal,
    )
  })
  // If the gateways are listed by name, the URL is a duplicate, or a load balancer whose counters would mix.
  const addresses = (): ReadonlyMap<string, string> =>
    followedId !== undefined && settings.metrics.has(followedId)
      ? settings.metrics
      : new Map([...settings.metrics, ['gateway', settings.gatewayUrl]])
  scope.spawn('scrape metrics', (signal) =>
    scrapeMetrics(
      {
        addresses,
        readClient: deps.readClient,
        http,
        clock,
        isWatched: subscribers.isWatched,
        onMetrics: (summary) => model.onMetrics(summary),
      },
      signal,
    ),
  )
  if (client !== undefined)
    followClient(
      { client, time, onBlocks: (blocks, at) => update(() => model.onClientBlocks(blocks, at)) },
      scope,
    )
  if (openLog !== undefined) {
    const onRecord: FeedSource['onRecord'] = (record) => update(() => model.onFeedRecord(record, time()))
    scope.spawn('follow the feed', (signal) =>
      followFeed({ openLog, clock, log, onRecord, onLost: () => model.onFeedLost() }, signal),
    )
  }
  scope.spawn('refresh the verdict', async (signal) => {
    for (let turn = 1; ; turn++) {
      await clock.sleep(SECOND_MS / REFRESHES_PER_SECOND, signal)
      const isWholeSecond = turn % REFRESHES_PER_SECOND === 0
      if (isWholeSecond) update(() => model.tick(time()))
      if (isWholeSecond || subscribers.isWatched()) refreshVerdict()
    }
  })
  return document
}
