/**
 * Connects the masters' clients as peers (`--peer-clients`), with geth's `admin_nodeInfo` and `admin_addPeer`. Each master puts its client's
 * address in its beats, and adds the addresses of the others to its own client. So a client that lost its peers or its newest blocks has a
 * peer at the head. A client keeps added peers only in memory, so the master checks them again and again. It removes the old address of a
 * client that moved.
 */
import { messageOf } from '#lib/fault.ts'
import type { Beat } from '#feed/records/records.ts'
import { isClientTrouble, type PeeringOptions, type Session } from '#master/session/session.ts'

/** How often the client's peers are checked, because a restart drops them. */
export const PEER_CHECK_INTERVAL_MS = 2_000
/** Public key, host, the rest. A client gets only addresses of this form from the feed. */
const ENODE =
  /^enode:\/\/([0-9a-f]{128})@(\[[0-9a-f:.]{2,60}\]|[a-z0-9._-]{1,253})(:[0-9]{1,5}(?:\?discport=[0-9]{1,5})?)$/i

interface Given {
  readonly enode: string
  /** Number of checks in a row that did not find this peer. */
  readonly missed: number
}

/**
 * Two clients that dial each other at once refuse each other, and geth dials again only after half a minute. So one dials first, and the
 * other only after this number of checks.
 */
const MISSED_BEFORE_BOTH_DIAL = 5

/** Runs until the signal is aborted. Returns at once without the option.
 *  @param clients of each master, as its beats say */
export async function peerClients(
  session: Session,
  clients: () => ReadonlyMap<string, Beat['client']>,
  signal: AbortSignal,
): Promise<void> {
  const { peering } = session.options
  if (peering === undefined) return
  const { clock, log } = session.parts
  const given = new Map<string, Given>()
  while (!signal.aborted) {
    try {
      await look(session, peering, clients(), given)
    } catch (thrown) {
      if (signal.aborted || !isClientTrouble(thrown)) throw thrown
      log.debug("the client's peers could not be looked at", { reason: messageOf(thrown) })
    }
    await clock.sleep(PEER_CHECK_INTERVAL_MS, signal)
  }
}

/** @param given what our client was given, by master */
async function look(
  session: Session,
  peering: PeeringOptions,
  clients: ReadonlyMap<string, Beat['client']>,
  given: Map<string, Given>,
): Promise<void> {
  const { client, log } = session.parts
  const info = await client.ask('admin_nodeInfo', [])
  const own = 'result' in info ? (info.result as { enode?: unknown } | null)?.enode : undefined
  if (typeof own !== 'string' || keyOf(own) === undefined) {
    const why = 'error' in info ? info.error.message : `its enode is ${JSON.stringify(own)}`
    session.aids.tell('peering', `not offered by the client: ${why} (geth: namespace \`admin\`)`, 'warn')
    return
  }
  const reached = reachedAt(own, peering)
  if (reached !== session.enode) {
    session.enode = reached
    session.beatNow()
  }
  const peers = await peerKeys(session)
  const wanted = othersIn(clients, session.options.clientId, own)
  for (const [master, enode] of wanted) {
    const before = given.get(master)
    const isThere = peers.has(keyOf(enode) as string)
    if (before !== undefined && before.enode !== enode) {
      // geth removes a peer by its key, so it would also end a connection that the moved client has made.
      if (isThere && keyOf(before.enode) === keyOf(enode)) continue
      await client.ask('admin_removePeer', [before.enode])
    }
    if (before?.enode !== enode) log.info('the client shall have a peer', { master, enode })
    const missed = isThere ? 0 : before?.enode === enode ? before.missed + 1 : 1
    given.set(master, { enode, missed })
    if (missed >= (dials(own, enode) ? 1 : MISSED_BEFORE_BOTH_DIAL)) {
      const added = await client.ask('admin_addPeer', [enode])
      if ('error' in added) {
        session.aids.tell('peering', `refused by the client: ${added.error.message}`, 'warn')
        return
      }
    }
  }
  const there = [...wanted.values()].filter((enode) => peers.has(keyOf(enode) as string)).length
  session.aids.tell('peering', `on: connected to ${there} of ${wanted.size} other clients`, 'info')
}

async function peerKeys({ parts: { client } }: Session): Promise<ReadonlySet<string>> {
  const found = await client.ask('admin_peers', [])
  const peers =
    'result' in found && Array.isArray(found.result) ? (found.result as { enode?: unknown }[]) : []
  return new Set(peers.flatMap(({ enode }) => keyOf(String(enode)) ?? []))
}

/** The clients of other masters, from their beats. */
function othersIn(
  clients: ReadonlyMap<string, Beat['client']>,
  ownId: string,
  ownEnode: string,
): Map<string, string> {
  const others = new Map<string, string>()
  for (const [master, { id, enode = '' }] of clients)
    if (id !== ownId && keyOf(enode) !== undefined && keyOf(enode) !== keyOf(ownEnode))
      others.set(master, enode)
  return others
}

/** Decides which of two clients dials first. */
function dials(own: string, other: string): boolean {
  return (keyOf(own) as string) < (keyOf(other) as string)
}

/** The public key of an enode, lower case; undefined if the text is not an enode. */
function keyOf(enode: string): string | undefined {
  return ENODE.exec(enode)?.[1]?.toLowerCase()
}

/** The client's own record, with an address that other clients can reach. */
export function reachedAt(enode: string, { host, clientHost }: PeeringOptions): string {
  const [, key, said = '', ports] = ENODE.exec(enode) ?? []
  const isNowhere = said === 'localhost' || /^(127\.|0\.0\.0\.0|\[::1?\])/.test(said)
  const reached = host ?? (isNowhere ? clientHost : said)
  const written = reached.includes(':') && !reached.startsWith('[') ? `[${reached}]` : reached
  return `enode://${key}@${written}${ports}`
}
