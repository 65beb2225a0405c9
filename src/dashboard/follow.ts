/**
 * Follows a cluster. Sources (`source/`) listen to gateway, members, feed and client, and the picture
 * (`picture/`) joins their reports into one document. The page and the terminal both show it. Nothing depends
 * on it, and it survives every member. While no page is open, no member is asked: only pushed heads and
 * states are kept.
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
/** A silent member brings no news, so time alone can change the verdict. */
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

/** The readers of the document. */
export interface Audience {
  /** Something in the document is new. */
  changed(): void
  isWatched(): boolean
  readonly offers: () => DevOffers | null
}

/** Follows the cluster in `scope`. @returns the document, as it is when it is asked for */
export function followCluster(
  settings: ClusterSettings,
  parts: ClusterParts,
  audience: Audience,
  scope: Scope,
): () => ClusterStatus {
  const { clock, log, http, client, openLog } = parts
  const bornMs = clock.wallMs() - clock.nowMs()
  // Monotonic, whatever happens to the wall clock.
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
  /** Notes states and events, and tells the audience of a new verdict. */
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
  scope.spawn('read the meters', (signal) =>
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
  scope.spawn('keep the time', async (signal) => {
    for (let turn = 1; ; turn++) {
      await clock.sleep(SECOND_MS / LOOKS_A_SECOND, signal)
      const isWholeSecond = turn % LOOKS_A_SECOND === 0
      if (isWholeSecond) heard(() => picture.tick(time()))
      if (isWholeSecond || audience.isWatched()) look()
    }
  })
  return document
}
