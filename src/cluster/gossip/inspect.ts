/**
 * Inspects the gossip network for an operator, without joining it. It connects to one member, and has that
 * member collect a current health report from all members. It then fetches the member's table of everything
 * that the members have gossiped about themselves.
 */
import { toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Result } from '#cluster/gossip/codec/frames.ts'
import { aggregate, type QueryResponses, holders, snapshotHolders } from './membership/query-results.ts'
import { assessHealth } from './membership/health.ts'
import { Settings } from './membership/settings.ts'
import { Table } from './membership/table.ts'
import { trending } from './membership/trending.ts'
import type { MemberDeps } from './member.ts'
import { createRequestTracker } from './net/requests.ts'
import { Links } from './net/links.ts'

/** A block filter that matches every block. */
const ANY_BLOCK = { above: -1 }

export interface InspectOptions {
  readonly join: readonly string[]
  readonly secret: string | undefined
  readonly timeoutMs: number
  /** A gossip setting to change before the report is made. */
  readonly set?: { readonly name: string; readonly value: string } | undefined
}

export type GossipReport = ReturnType<typeof reportOf>

/**
 * Connects to the first reachable address in `options.join`, applies `options.set` if present, and returns a
 * report on all members.
 *
 * @throws Fault member/rejected, member/malformed, handshake/*, net/*
 */
export async function inspectGossip(
  options: InspectOptions,
  deps: Pick<MemberDeps, 'transport' | 'clock' | 'random'>,
): Promise<GossipReport> {
  const { sendRequest, onResponse, lost } = createRequestTracker(
    (peer, frame) => links.send(peer, frame),
    deps.clock,
  )
  const links = new Links(
    { name: `operator ${toHex(deps.random.bytes(4))}`, secret: options.secret },
    {
      ...deps,
      onLost: lost,
      onFrame(peer, frame) {
        if (frame.kind === 'result' || frame.kind === 'rejection') onResponse(peer, frame)
      },
    },
  )

  try {
    const peer = await connectToFirst(options.join, links)
    if (options.set !== undefined) await sendRequest(peer, { kind: 'set', ...options.set })

    const { responses } = await sendRequest(peer, { kind: 'query', timeoutMs: Math.ceil(options.timeoutMs) })
    const copy = await sendRequest(peer, { kind: 'fullSync' })
    return reportOf(copy, new Map(responses))
  } finally {
    links.close()
  }
}

/** Tries the addresses in order, and returns the advertised address of the first member that responds. */
function connectToFirst([first = '', ...others]: readonly string[], links: Links): Promise<string> {
  return links.connect(first).catch((error: unknown) => {
    if (others.length === 0 || !(error instanceof Fault)) throw error
    return connectToFirst(others, links)
  })
}

/** Builds the report from one member's table and settings, and from the members' responses to a query. */
function reportOf(copy: Result<'fullSync'>, responses: QueryResponses) {
  // Merge the copy at time 0. A member's `lastSeenMs` then lies before 0 by the time for which it has been
  // silent.
  const table = new Table()
  const settings = new Settings()
  for (const entry of copy.entries) table.merge(entry, 0)
  for (const setting of copy.settings) settings.merge(setting)

  // Judge each member's health. Members vote against those that seem to be down, and the `votes` setting is the
  // number of such `reporters` that marks a member as failing.
  const known = assessHealth(table.rows, Number(settings.get('votes')), 0)
  const replicas = known.filter(({ record }) => record.role === 'replica')
  return {
    members: known.map(({ owner, record, facts, health, lastSeenMs, reporters }) => ({
      ...record,
      ...(responses.get(owner) ?? facts.report?.value),
      gossip: owner,
      health,
      votesAgainst: reporters.size,
      hasResponded: responses.has(owner),
      silentSeconds: responses.has(owner) ? 0 : Math.round(-lastSeenMs / 1_000),
    })),
    replicas: { head: aggregate(replicas, responses, 'head'), load: aggregate(replicas, responses, 'load') },
    holders: holders(known, responses, ANY_BLOCK).map(({ record }) => record.name),
    snapshots: snapshotHolders(known, responses, ANY_BLOCK),
    trending: trending(known),
    settings: settings.values(),
  }
}
