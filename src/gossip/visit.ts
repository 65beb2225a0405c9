/**
 * Inspects the gossip network for an operator, without joining it: connects to one member, queries all
 * members through it, and fetches its membership table.
 */
import { toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Result } from '#gossip/codec/frames.ts'
import { aggregate, type Answers, holders, snapshotHolders } from './membership/answers.ts'
import { judge } from './membership/health.ts'
import { Settings } from './membership/settings.ts'
import { Table } from './membership/table.ts'
import { trending } from './membership/trending.ts'
import type { MemberParts } from './member.ts'
import { createAsks } from './net/asks.ts'
import { Links } from './net/links.ts'

export interface Visit {
  readonly join: readonly string[]
  readonly secret: string | undefined
  readonly timeoutMs: number
  /** Reports only members that have the full state or a snapshot above this block. */
  readonly above?: number | undefined
  readonly generation?: number | undefined
  readonly set?: { readonly name: string; readonly value: string } | undefined
}

export type Report = ReturnType<typeof reportOf>

/**
 * Connects to the first reachable address in `options.join`, applies `options.set` if present, and returns a
 * report on all members.
 *
 * @throws Fault member/rejected, member/malformed, handshake/*, net/*
 */
export async function visit(
  wish: Visit,
  parts: Pick<MemberParts, 'transport' | 'clock' | 'random'>,
): Promise<Report> {
  const { ask, take, lost } = createAsks((peer, frame) => links.send(peer, frame), parts.clock)
  const links = new Links(
    { name: `operator ${toHex(parts.random.bytes(4))}`, secret: wish.secret },
    {
      ...parts,
      onLost: lost,
      onFrame: (peer, frame) => (frame.kind === 'result' || frame.kind === 'refusal') && take(peer, frame),
    },
  )
  try {
    const peer = await callFirst(wish.join, links)
    if (wish.set !== undefined) await ask(peer, { kind: 'set', ...wish.set })
    const { answers } = await ask(peer, { kind: 'query', timeoutMs: Math.ceil(wish.timeoutMs) })
    return reportOf(await ask(peer, { kind: 'copy' }), new Map(answers), wish)
  } finally {
    links.close()
  }
}

function callFirst([first = '', ...others]: readonly string[], links: Links): Promise<string> {
  return links.call(first).catch((thrown: unknown) => {
    if (others.length === 0 || !(thrown instanceof Fault)) throw thrown
    return callFirst(others, links)
  })
}

function reportOf(copy: Result<'copy'>, answers: Answers, { above = -1, generation }: Visit) {
  const [table, settings] = [new Table(), new Settings()]
  for (const entry of copy.entries) table.merge(entry, 0)
  for (const setting of copy.settings) settings.merge(setting)
  const known = judge(table.rows, Number(settings.get('votes')), 0)
  const replicas = known.filter(({ card }) => card.role === 'replica')
  return {
    members: known.map(({ owner, card, facts, health, heardMs, reporters }) => ({
      ...{ ...card, ...(answers.get(owner) ?? facts.report?.value) },
      ...{ overlay: owner, health, votesAgainst: reporters.size, hasAnswered: answers.has(owner) },
      silentSeconds: answers.has(owner) ? 0 : Math.round(-heardMs / 1_000),
    })),
    replicas: { head: aggregate(replicas, answers, 'head'), load: aggregate(replicas, answers, 'load') },
    holders: holders(known, answers, { above, generation }).map(({ card }) => card.name),
    snapshots: snapshotHolders(known, answers, { above, generation }),
    trending: trending(known),
    settings: settings.values(),
  }
}
