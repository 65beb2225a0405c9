/** Listener of the `control` service: accepts requests from clients and Raft messages from other members. */
import { controlLimits, QUEUED_BYTES_MAX } from '#cluster/control/client/limits.ts'
import { checkRequest, errorReply, type Reply } from '#cluster/control/client/requests.ts'
import type { Caller, ServerIdentity } from '#cluster/net/handshake-machine.ts'
import { listenForServices } from '#cluster/net/listen.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Connection, Listener, Transport } from '#base/io/net/transport.ts'
import { controlMemberLimits } from '#cluster/control/server/limits.ts'
import { type Driver, dataLossFault } from '#cluster/control/server/member/driver.ts'
import type { Member } from '#cluster/control/server/member/member.ts'
import { decodeControlFrame, encodeControlFrame, ONE_WAY_ID } from '#cluster/control/codec/frame.ts'
import { decodePeerMessage } from '#cluster/control/codec/raft-messages.ts'
import { CONTROL_VERSIONS } from '#cluster/net/versions.ts'
import { handleRequest } from './handler.ts'

/**
 * Limit on the responses that all callers together have not read yet. Above it, the caller with the largest
 * backlog is disconnected.
 */
const UNREAD_BYTES_MAX = 8 * 1024 * 1024
/**
 * Number of connections above the limit that are accepted from members, so that clients cannot lock them out.
 */
const RESERVED_PEER_SLOTS = 4 * controlLimits.controlMembersMax.value
/** A caller's backlog up to this size is normal, and does not trigger a check against `UNREAD_BYTES_MAX`. */
const SMALL_BACKLOG_BYTES = 8 * 1024

/**
 * Starts listening for clients and other members.
 *
 * @throws Fault handshake/secret-required, net/port-in-use, net/listen-failed
 */
export function startListener(driver: Driver, transport: Transport): Promise<Listener> {
  const { settings, dataDir, clock, random, log } = driver.member
  const serverIdentity: ServerIdentity = {
    name: `control ${settings.id}`,
    get cluster() {
      return dataDir.identity.store
    },
    services: { control: { versions: CONTROL_VERSIONS, secret: settings.secret } },
    about: () => utf8(dataDir.journal.log.identity()),
  }
  const callers = new Set<Connection>()

  const take = (connection: Connection, caller: Caller): void => {
    const peer = caller.role === 'control' ? identifyPeer(driver.member, caller, connection) : undefined
    const reservedSlots = peer === undefined ? 0 : RESERVED_PEER_SLOTS
    if (callers.size >= controlMemberLimits.controlConnectionsMax.value + reservedSlots)
      throw new Fault('control/busy', 'too many clients are connected')

    callers.add(connection)
    connection.onLost(() => callers.delete(connection))
    const bytesMax = peer === undefined ? controlLimits.controlRequestBytesMax.value : QUEUED_BYTES_MAX
    connection.onMessage((bytes) => onMessage(bytes, connection, peer), 'borrowed', bytesMax)
  }

  /** Handles one message. `peer` is the sender's member id, or undefined if the sender is a client. */
  const onMessage = (bytes: Uint8Array, connection: Connection, peer: number | undefined): void => {
    const frame = decodeControlFrame(bytes)
    const { id, content } = frame
    if (id === ONE_WAY_ID) return driver.receive(decodePeerMessage(frame, peer))

    const respond = (reply: Reply): void => {
      if (!callers.has(connection)) return
      connection.send(encodeControlFrame({ id, content: reply }))
      if (connection.queuedBytes() > SMALL_BACKLOG_BYTES) dropSlowest(callers)
    }

    const request = checkRequest(content)
    if (request.kind === 'chunk' && peer === undefined)
      throw new Fault('handshake/protocol', 'only members may fetch snapshots')
    handleRequest(driver, request, respond)
  }

  return listenForServices(settings.listen, serverIdentity, {
    transport,
    clock,
    random,
    logger: log,
    take,
  })
}

/** Disconnects the caller with the most unread bytes, if all callers together exceed `UNREAD_BYTES_MAX`. */
function dropSlowest(callers: Set<Connection>): void {
  const all = [...callers]
  if (all.reduce((sum, each) => sum + each.queuedBytes(), 0) <= UNREAD_BYTES_MAX) return

  const slowest = all.reduce((a, b) => (a.queuedBytes() < b.queuedBytes() ? b : a))
  callers.delete(slowest)
  slowest.close('dropQueued')
}

/**
 * Returns the id of a connecting member. Its name in the handshake consists of its id and the identity of its
 * *journal*, Raft's write-ahead log. If that identity differs from the recorded one, the member has lost its
 * votes and entries, and is rejected.
 *
 * This function never records an identity, because an inbound connection does not prove ownership of the id.
 * That happens only when this member dials the other one (`member/peers.ts`).
 *
 * @throws Fault control/data-lost, handshake/protocol
 */
function identifyPeer({ dataDir, scope }: Member, { name, cluster }: Caller, connection: Connection): number {
  const { identity } = dataDir
  const [, digits, journal] = /^(\d{1,15}) ([0-9a-f]{32})$/.exec(name) ?? []
  if (journal === undefined || cluster === undefined)
    throw new Fault('handshake/protocol', `"${name}" is not a member of a control store`)
  const id = Number(digits)

  // A new member adopts the store's identity from the first member that connects.
  if (identity.store === undefined) {
    identity.store = cluster
    scope.spawn('save the store identity', () => dataDir.saveIdentity())
  }

  const recordedJournal = identity.journals[id] ?? journal
  if (recordedJournal === journal) return id

  // Send the error before disconnecting, so that the member that has lost its data stops.
  const fault = dataLossFault(id)
  connection.send(encodeControlFrame({ id: ONE_WAY_ID, content: errorReply(fault.code, fault.message) }))
  throw fault
}
