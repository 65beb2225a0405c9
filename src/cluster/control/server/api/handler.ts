/**
 * Request handler of a control store member: dispatches a validated request, which has arrived over Drover's
 * own protocol or over HTTP.
 */
import { controlLimits, LONG_POLL_MS } from '#cluster/control/client/limits.ts'
import {
  errorReply,
  type Reply,
  type ControlRequest,
  checkListSize,
} from '#cluster/control/client/requests.ts'
import type { Driver } from '#cluster/control/server/member/driver.ts'
import type { Responder } from '#cluster/control/server/member/member.ts'
import type { Store } from '#cluster/control/server/store/store.ts'
import { transferLeadership, changeMembers, topologyOf } from './membership.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'

/**
 * The consistency of the long polls with which a client watches for changes. A member that has been
 * partitioned for longer than `staleMs` rejects them, so that its watchers move to another member.
 */
const WATCH_READ = { read: { staleMs: LONG_POLL_MS / 2 } }

/** Serves one validated request, and calls `respond` exactly once, synchronously or later. */
export function handleRequest(driver: Driver, request: ControlRequest, respond: Responder): void {
  const { member, reads, writes, watches } = driver
  const { scope } = member
  if (scope.signal.aborted) return respond(errorReply('control/no-leader', 'this member is stopping'))

  switch (request.kind) {
    case 'get':
      return reads.whenReadable(
        request,
        () => respond({ revision: member.store.revision, item: member.store.get(request.key) }),
        respond,
      )
    case 'list':
      return reads.whenReadable(
        request,
        () => reads.queueScan(() => respond(listOf(member.store, request.prefix)), respond),
        respond,
      )
    case 'changes':
      return reads.whenReadable(
        { ...WATCH_READ, atLeast: request.after },
        () => watches.add(request, respond),
        respond,
      )
    case 'run':
      return writes.submit(request, respond)
    case 'members':
      return respond(topologyOf(member))
    // Confirm leadership with a linearizable read before a membership change or a leadership transfer,
    // because a deposed leader must not report either as complete.
    case 'changeMembers':
      return reads.whenReadable({}, () => respond(changeMembers(member, request.assignments)), respond)
    case 'transfer':
      return reads.whenReadable({}, () => respond(transferLeadership(member, request.to)), respond)
    case 'snapshot':
      return scope.spawn('take a snapshot for an operator', () => takeSnapshot(driver, respond))
    case 'chunk':
      return scope.spawn('read a snapshot', () => serveChunk(driver, request, respond))
  }
}

/** Writes a Raft snapshot of the store, and responds with its index and files. */
async function takeSnapshot({ member, persistence }: Driver, respond: Responder): Promise<void> {
  const snapshotting = persistence.snapshot()
  if (snapshotting === undefined)
    return respond(errorReply('control/busy', 'another snapshot is being written'))

  await snapshotting
  const { mark, files } = member.dataDir.snapshots.manifest
  respond({ index: mark.index, files })
}

/**
 * Responds with one chunk of a snapshot file. If the file is damaged, starts a repair and responds with an
 * error.
 */
async function serveChunk(
  { member, persistence }: Driver,
  { name, offset }: ControlRequest & { readonly kind: 'chunk' },
  respond: Responder,
): Promise<void> {
  const chunk = await member.dataDir.snapshots.chunk(name, offset).catch((error: unknown) => {
    if (faultCode(error) !== 'control/damaged') throw error
    member.log.error('rewriting a damaged snapshot', { error: messageOf(error) })
    persistence.repair()
  })
  respond(chunk ?? errorReply('control/too-old', 'the snapshot is no longer available'))
}

function listOf(store: Store, prefix: string): Reply {
  const items = store.list(prefix, controlLimits.controlListMax.value)
  return checkListSize(items) ?? { revision: store.revision, items }
}
