/**
 * Follows a cluster for the web page and the terminal view.
 *
 * The sources in `source/` watch the gateway, the members, the feed and the execution client. The view model
 * in `model/` merges their reports into one status document. No member depends on the dashboard, and the
 * dashboard keeps running when any member fails. While no page is open it polls no member, and only records
 * the heads and states that are pushed to it.
 */
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { HttpClient } from '#io/net/http.ts'
import type { Transport } from '#io/net/transport.ts'
import type { WebSocketClient } from '#io/net/web-socket.ts'
import type { Random } from '#io/random.ts'
import type { Scope } from '#lib/scope.ts'
import type { ClusterStatus, DevOffers } from './contract.ts'
import { createPicture } from './model/picture.ts'
import { type ChainClient, followClient } from './source/client.ts'
import { type FeedSource, followFeed } from './source/feed.ts'
import { followGateway } from './source/gateway.ts'
import { followMembers } from './source/links.ts'
import { followMeters, type MeterSource } from './source/meters.ts'

const SECOND_MS = 1_000
/** An unresponsive member triggers no update, so the verdict is also recomputed on a timer. */
const LOOKS_A_SECOND = 4

export interface ClusterSettings {
  readonly gatewayUrl: string
  readonly secret: string | undefined
  /** HTTP addresses of replicas and masters, by name. */
  readonly metrics: ReadonlyMap<string, string>
}

export interface ClusterParts {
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
  readonly readClient: MeterSource['readClient']
}

/** The consumers of the status document. */
export interface Audience {
  /** Signals that the document has changed. */
  changed(): void
  isWatched(): boolean
  readonly offers: () => DevOffers | null
}

/**
 * Starts the sources that follow the cluster. They run until `scope` closes.
 *
 * @returns a function that builds the current status document
 */
export function followCluster(
  settings: ClusterSettings,
  parts: ClusterParts,
  audience: Audience,
  scope: Scope,
): () => ClusterStatus {
  const { clock, log, http, client, openLog } = parts
  const bornMs = clock.wallMs() - clock.nowMs()
  // Unix time that stays monotonic even if the wall clock is adjusted.
  const time = (): number => Math.round((bornMs + clock.nowMs()) * 10) / 10
  const picture = createPicture(audience.offers, time())
  const follow = followMembers(
    {
      ...{ ...parts, secret: settings.secret },
      told: (address, status) => heard(() => picture.memberTold(address, status, time())),
      lost: (address) => heard(() => picture.memberLost(address)),
    },
    scope,
  )
  let verdictTitle = ''

  function document() {
    if (client !== undefined) picture.clientIs(client.connected())
    return picture.document(time())
  }
  /** Records state changes and events, and notifies the subscribers if the verdict has changed. */
  function look(): void {
    const { title } = document().verdict
    if (title !== verdictTitle) audience.changed()
    verdictTitle = title
  }
  function heard(take: () => boolean | void): void {
    if (take() !== false) audience.changed()
  }

  scope.spawn('follow the gateway', (signal) =>
    followGateway(
      settings.gatewayUrl,
      {
        ...parts,
        told(page) {
          follow([...page.masters, ...page.replicas].map(({ address }) => address))
          heard(() => picture.gatewayTold(page, time()))
        },
        lost: () => heard(picture.gatewayLost),
      },
      signal,
    ),
  )
  const addresses = new Map([...settings.metrics, ['gateway', settings.gatewayUrl]])
  scope.spawn('scrape metrics', (signal) =>
    followMeters(
      {
        ...{ addresses, readClient: parts.readClient, http, clock, isWatched: audience.isWatched },
        measured: picture.measured,
      },
      signal,
    ),
  )
  if (client !== undefined)
    followClient({ client, time, had: (blocks, at) => heard(() => picture.clientHad(blocks, at)) }, scope)
  if (openLog !== undefined) {
    const told: FeedSource['told'] = (record) => heard(() => picture.feedTold(record, time()))
    scope.spawn('follow the feed', (signal) =>
      followFeed({ openLog, clock, log, told, lost: picture.feedLost }, signal),
    )
  }
  scope.spawn('refresh the verdict', async (signal) => {
    for (let turn = 1; ; turn++) {
      await clock.sleep(SECOND_MS / LOOKS_A_SECOND, signal)
      const isWholeSecond = turn % LOOKS_A_SECOND === 0
      if (isWholeSecond) heard(() => picture.tick(time()))
      if (isWholeSecond || audience.isWatched()) look()
    }
  })
  return document
}
