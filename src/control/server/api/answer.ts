/**
 * Request handler of the control store: dispatches a validated request from the `control` service or from
 * HTTP.
 */
import { controlLimits, LONG_POLL_MS } from '#control/client/limits.ts'
import { refusal, type Reply, type Request, tooMany } from '#control/client/requests.ts'
import type { Driver } from '#control/server/member/driver.ts'
import type { Answer } from '#control/server/member/member.ts'
import type { Store } from '#control/server/store/store.ts'
import { handOver, seat, topologyOf } from './membership.ts'

/** A partitioned member rejects its watchers after this time. */
const WATCHING = { read: { staleMs: LONG_POLL_MS / 2 } }

export function answerRequest(
  { member, reads, writes, watches, keeper }: Driver,
  request: Request,
  answer: Answer,
): void {
  const { scope, folder } = member
  if (scope.signal.aborted) return answer(refusal('control/no-leader', 'this member is stopping'))
  switch (request.kind) {
    case 'get':
      return reads.when(
        request,
        () => answer({ revision: member.store.revision, item: member.store.get(request.key) }),
        answer,
      )
    case 'list':
      return reads.when(
        request,
        () => reads.inTurn(() => answer(listOf(member.store, request.prefix)), answer),
        answer,
      )
    case 'changes':
      return reads.when({ ...WATCHING, atLeast: request.after }, () => watches.add(request, answer), answer)
    case 'run':
      return writes.submit(request, answer)
    case 'members':
      return answer(topologyOf(member))
    // Confirm leadership first: a deposed leader must not report a change as complete.
    case 'changeMembers':
      return reads.when({}, () => answer(seat(member, request.seats)), answer)
    case 'transfer':
      return reads.when({}, () => answer(handOver(member, request.to)), answer)
    case 'snapshot':
      return scope.spawn('take a snapshot for an operator', async () => {
        const taking = keeper.snapshot()
        if (taking === undefined) return answer(refusal('control/busy', 'another snapshot is being written'))
        await taking
        const { mark, files } = folder.snapshots.manifest
        answer({ index: mark.index, files })
      })
    case 'chunk':
      return scope.spawn('read a snapshot', async () => {
        const chunk = await folder.snapshots.chunk(request.name, request.offset)
        answer(chunk ?? refusal('control/too-old', 'the snapshot is no longer available'))
      })
  }
}

function listOf(store: Store, prefix: string): Reply {
  const items = store.list(prefix, controlLimits.controlListMax.value)
  return tooMany(items) ?? { revision: store.revision, items }
}
